//! Defines the command line of `berth-loadtest`.

mod clean;
mod cluster;
mod fill;
mod hand_over;
mod kubernetes;
mod report;
mod run;
mod scenario;
mod search;

use std::ffi::OsString;

pub use self::kubernetes::KubernetesArguments;
use crate::scenario::BUILT_IN;
use clap::{Parser, Subcommand};
pub use clean::CleanArguments;
pub use cluster::ClusterArguments;
pub use fill::FillArguments;
pub use hand_over::HandOverArguments;
pub use report::{OutputArguments, ReportArguments};
pub use run::RunArguments;
pub use scenario::ScenarioArguments;
pub use search::SearchArguments;

const EXAMPLES: &str = "\
Examples:
  berth-loadtest run --local --html report.html
  berth-loadtest run --local --scenario job-bursts --set cidrs=10.0.0.0/22
  berth-loadtest run --local --replay history.json --scale 3 --speed 60
  berth-loadtest search --local --scenario rolling-update
  berth-loadtest scenarios mixed
  berth-loadtest report before.json after.json --html comparison.html --max-regression 20%
  berth-loadtest kubernetes --context staging --html pods.html
  berth-loadtest clean --kubernetes --kube-context staging
  berth-loadtest run --context production --scenario churn
  berth-loadtest clean --context production
  berth-loadtest run --scenario allocate --endpoints http://127.0.0.1:7400
  berth-loadtest run --scenario allocate --in-flight 256 --seconds 20 --watch berthd=$(pidof berthd)
  berth-loadtest run --scenario allocate --in-flight '' --open-loop 500,2000,8000
  berth-loadtest run --scenario churn --seed 42 --json churn.json
  berth-loadtest fill --allocations 1000000
  berth-loadtest hand-over --cycles 20 --endpoints http://127.0.0.1:7400

Exit status: 0 if all addresses were assigned correctly and all thresholds were met, 1 if not or if the test could not run,
130 if it was interrupted. `run`, `search` and `kubernetes` then report what has run.";

/// Load-test Berth with allocations and pod churn, and check the assigned addresses for
/// correctness.
#[derive(Debug, Parser)]
#[command(name = "berth-loadtest", version, after_help = EXAMPLES, max_term_width = 110)]
pub struct Arguments {
    /// What to do
    #[command(subcommand)]
    pub command: Command,
}

/// The subcommands of `berth-loadtest`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run a load scenario. The run creates its own subnets and simulated nodes
    Run(RunArguments),
    /// Find the highest rate of pod churn that still meets a scenario's thresholds, and show what
    /// limits it
    Search(SearchArguments),
    /// Run a scenario as real pods, with any network plugin, and measure the time until each has
    /// its address
    Kubernetes(KubernetesArguments),
    /// Make an HTML report from a run's JSON, or compare two runs and fail on a regression
    Report(ReportArguments),
    /// List the built-in scenarios, or print one as a starting point for your own
    Scenarios {
        /// The scenario to print
        #[arg(ignore_case = true, value_parser = BUILT_IN.map(|(name, _)| name))]
        name: Option<String>,
    },
    /// Remove the subnets, nodes and claims that earlier runs have left behind, for example after a
    /// crash
    Clean(CleanArguments),
    /// Allocate many addresses as fast as possible. They stay allocated afterwards, unless the
    /// cluster also has other users
    Fill(FillArguments),
    /// Change the leading server under light load, and measure how long clients wait. Either
    /// transfers the leadership or kills the leader
    HandOver(HandOverArguments),
}

/// Moves the subcommand to the front of the arguments, so that users can put flags such as
/// `--endpoints` before it, as with `berthctl`.
pub fn command_first(mut words: Vec<OsString>) -> Vec<OsString> {
    let mut at = 1;
    while let Some(word) = words.get(at).and_then(|word| word.to_str()) {
        if Command::has_subcommand(word) {
            words[1..=at].rotate_right(1);
            break;
        }
        match word {
            "help" | "--version" | "-V" => break,
            // Skip the flag's value too, because a context or host could have the same name as a
            // subcommand.
            "--context" | "--kube-context" | "--endpoints" | "--endpoint" => at += 2,
            _ => at += 1,
        }
    }
    words
}

#[cfg(test)]
mod tests {
    use super::{Arguments, Command};
    use crate::scenario::Scenario;
    use clap::{CommandFactory, Parser};

    /// Promise: the grammar is consistent, and what was said wins over the scenario.
    #[test]
    fn what_was_said_wins() {
        Arguments::command().debug_assert();
        let line = "berth-loadtest run --in-flight 3,4 --open-loop= --seconds 5 --watch a=1 --endpoint http://127.0.0.1:1";
        let Command::Run(arguments) = Arguments::parse_from(line.split(' ')).command else {
            panic!("it says run")
        };
        let plan = arguments.plan().expect("a good line");
        let Scenario::Allocate(story) = plan.scenario else {
            panic!("the default")
        };
        assert_eq!((story.in_flight, story.seconds), (vec![3, 4], 5));
        assert!(story.open_loop_per_second.is_empty());
        let bad = Arguments::try_parse_from("berth-loadtest run --in-flight 3,x".split(' '));
        assert!(
            bad.unwrap_err()
                .to_string()
                .contains("\"x\" is not a number")
        );
    }

    /// Promise: the servers may be named before the command or after it.
    #[test]
    fn flags_may_precede_the_command() {
        for line in [
            "x --endpoints a,b clean",
            "x --context report clean",
            "x clean --endpoints a",
        ] {
            let words = super::command_first(line.split(' ').map(Into::into).collect());
            let command = Arguments::try_parse_from(words).unwrap().command;
            assert!(matches!(command, Command::Clean(_)), "{line}");
        }
    }

    /// Promise: a flag that would have no effect on the scenario is refused by name.
    #[test]
    fn no_flag_is_ignored() {
        for (scenario, flag) in [
            ("churn", "--in-flight"),
            ("churn", "--open-loop"),
            ("churn", "--warm-up-seconds"),
            ("allocate", "--scale"),
        ] {
            let line = ["berth-loadtest", "run", "--scenario", scenario, flag, "2"];
            let Command::Run(arguments) = Arguments::parse_from(line).command else {
                panic!("it says run")
            };
            assert!(arguments.plan().unwrap_err().to_string().contains(flag));
        }
    }

    /// Promise: every example that --help shows is understood.
    #[test]
    fn the_examples_are_understood() {
        let lines = super::EXAMPLES.lines().map(str::trim);
        let lines: Vec<_> = lines
            .filter(|line| line.starts_with("berth-loadtest "))
            .map(|line| line.replace("$(pidof berthd)", "7").replace("''", "\t"))
            .collect();
        assert!(lines.len() >= 10, "{lines:?}");
        for line in &lines {
            let parsed = Arguments::try_parse_from(line.split(' '));
            assert!(parsed.is_ok(), "{line}: {:?}", parsed.err());
        }
    }
}
