//! Stages: timed, and summed up at the end.

use std::cmp::Reverse;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use clap::ValueEnum;

use super::tally::Tally;
use super::{Name, cannot_run, processor};
use crate::error::Result;

/// How many of the dearest test programs are named.
const NAMED: usize = 10;

#[derive(Debug, Default)]
pub struct Stages(Vec<Stage>);

#[derive(Debug)]
pub struct Stage {
    pub cost: Cost,
    pub success: bool,
    /// None for a stage without tests.
    pub tally: Option<Tally>,
    pub programs: Vec<Cost>,
}

/// The time that a stage or a test program took.
#[derive(Clone, Debug)]
pub struct Cost {
    pub name: String,
    pub clock: Duration,
    pub processor: Duration,
}

impl Stages {
    pub fn add(&mut self, stage: Stage) {
        self.0.push(stage);
    }

    /// The dearest come first.
    pub fn programs(&self) -> Vec<&Cost> {
        let mut programs = Vec::from_iter(self.0.iter().flat_map(|stage| &stage.programs));
        programs.sort_by_key(|cost| Reverse(cost.processor));
        programs
    }

    pub fn table(&self) -> String {
        let section = |title: &str, costs: Vec<&Cost>| {
            let mut text = format!("processor     clock  {title}\n");
            for cost in costs {
                let processor = cost.processor.as_secs();
                let clock = cost.clock.as_secs();
                text += &format!("{processor:>7} s {clock:>7} s  {}\n", cost.name);
            }
            text
        };
        let stages = section("stage", self.0.iter().map(|stage| &stage.cost).collect());
        let mut programs = self.programs();
        if programs.is_empty() {
            return stages;
        }
        programs.truncate(NAMED);
        format!("{stages}\n{}", section("dearest programs", programs))
    }

    /// Everything that did not hold, in sentences.
    pub fn complaints(&self) -> Vec<String> {
        self.0.iter().filter_map(Stage::complaint).collect()
    }

    /// "N passed, N failed", summed over all test programs; one that died counts as one failure.
    pub fn closing_line(&self) -> String {
        let tallies = || self.0.iter().filter_map(|stage| stage.tally.as_ref());
        let passed: u64 = tallies().map(|tally| tally.passed).sum();
        let failed: u64 = tallies().map(|tally| tally.failed).sum();
        format!("{passed} passed, {failed} failed")
    }

    pub fn held(&self) -> bool {
        self.complaints().is_empty() && !self.0.is_empty()
    }
}

impl Stage {
    /// For work that runs alone: its processor time is the whole machine's.
    pub fn measure(name: Name, work: impl FnOnce() -> Result<bool>) -> Result<Self> {
        let begun = Instant::now();
        let before = processor::of_machine();
        let success = work()?;
        let cost = Cost {
            name: name.to_string(),
            clock: begun.elapsed(),
            processor: processor::of_machine().saturating_sub(before),
        };
        Ok(Self::without_tests(cost, success))
    }

    pub fn without_tests(cost: Cost, success: bool) -> Self {
        Self {
            cost,
            success,
            tally: None,
            programs: Vec::new(),
        }
    }

    /// Runs a command whose exit status says it all.
    pub fn run(name: Name, mut command: Command) -> Result<Self> {
        announce(name, &command);
        Self::measure(name, || match command.status() {
            Ok(status) => Ok(status.success()),
            Err(error) => Err(cannot_run(&command, &error)),
        })
    }

    fn complaint(&self) -> Option<String> {
        let name = &self.cost.name;
        match &self.tally {
            Some(tally) if tally.failed > 0 => Some(format!(
                "{name}: {} tests failed, see above: {}\n{}",
                tally.failed,
                tally.failures.join(", "),
                tally.panics.join("\n")
            )),
            _ if !self.success => Some(format!("{name}: failed, see above")),
            Some(tally) if tally.ignored > 0 => Some(format!(
                "{name}: {} tests are ignored; none may be",
                tally.ignored
            )),
            Some(tally) if tally.passed == 0 => Some(format!("{name}: not one test ran")),
            _ => None,
        }
    }
}

impl std::fmt::Display for Name {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let value = self.to_possible_value();
        f.pad(value.as_ref().map_or("", |value| value.get_name()))
    }
}

pub fn announce(name: Name, command: &Command) {
    let arguments: Vec<_> = command
        .get_args()
        .map(|argument| argument.to_string_lossy())
        .collect();
    let program = Path::new(command.get_program()).file_name();
    let program = program.unwrap_or_default().display();
    println!("\n=== {name}: {program} {}", arguments.join(" "));
}

#[cfg(test)]
mod tests {
    use super::{Command, Name, Stage, Stages};
    use crate::test::side_by_side::run_one;

    fn shell(script: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", script]);
        command
    }

    /// Promise: a stage holds by its exit status, alone and beside others; one that fails does not, and nothing at all does not.
    #[test]
    fn the_exit_status_says_it() {
        let both = |script: &str| {
            [
                Stage::run(Name::Cluster, shell(script)).expect("sh runs"),
                run_one("simulation", shell(script)).expect("sh runs"),
            ]
        };
        let held = |stage: Stage| {
            let mut stages = Stages::default();
            stages.add(stage);
            stages.held()
        };
        assert_eq!(both("true").map(held), [true, true]);
        assert_eq!(both("false").map(held), [false, false]);
        assert!(!Stages::default().held());
    }
}
