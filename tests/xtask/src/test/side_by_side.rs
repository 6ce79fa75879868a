//! Runs the test programs side by side, the longest first.

use std::fs::File;
use std::io::{self, BufRead, BufReader, PipeReader, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::built::Program;
use super::stage::{Cost, Stage};
use super::tally::Tally;
use super::{Name, cannot_run, processor};
use crate::error::{Error, Result};
use crate::workspace;

/// When a program has ended, what it wrote is read long before that.
const QUIET_FOR: Duration = Duration::from_secs(2);
/// How many tests of one program run at once, for each core: they wait for servers, clouds and clocks most of their time.
const THREADS_PER_CORE: usize = 2;
/// Its tests wait for the simulated cloud nearly all the time, so twice as many run at once.
const PATIENT: &str = "tests/integration cloud";
/// These packages' tests read no clock, so they yield the processor to the tests that do.
const DETERMINISTIC: [&str; 3] = ["services/domain", "services/policy", "tests/sim"];
/// These programs run only one or two tests at a time, so they get a higher priority than the many
/// tests beside them.
const PRIORITIZED: [&str; 2] = ["tests/integration faults", "tests/operator objects"];
/// A program with a test of this module runs alone, after all others. The module runs the README's
/// load test, which needs a whole core to meet its latency thresholds.
const ALONE: (&str, &str) = ("tests/xtask demo", "pages::");
/// A program that runs longer is killed, so that its output shows which test hangs.
const TIME_LIMIT: Duration = Duration::from_secs(3_600);

#[derive(Debug)]
struct Ran {
    cost: Cost,
    success: bool,
    tally: Tally,
    output: Vec<u8>,
}

/// Runs all programs, even if some fail. The last one in `programs` starts first.
pub fn run(name: Name, programs: &[Program], variables: &[(&str, &str)]) -> Result<Stage> {
    println!("\n=== {name}: {} programs, side by side", programs.len());
    let begun = Instant::now();
    let built = workspace::target()?.join("debug");
    let isolate = workspace::root()?.join("tests/isolate");
    // The build leaves gigabytes unwritten. The servers' syncs would queue behind them, and their leaders be deposed.
    let flushed = File::open(&built).and_then(|folder| Ok(rustix::fs::syncfs(folder)?));
    flushed.map_err(|error| Error::system("cannot flush the build to disk", &error))?;
    let cores = thread::available_parallelism().map_or(1, usize::from);
    let threads = THREADS_PER_CORE * cores;
    let (alone, shared): (Vec<_>, Vec<_>) =
        programs.iter().partition(|program| program.runs_alone());
    let waiting = Mutex::new(shared);
    let ran = Mutex::new(Vec::new());
    // In a function of its own: else the lock would be held while the program runs.
    let next = || waiting.lock().pop();
    let run_program = |program: &Program| -> Result<()> {
        let mut command = program.command(&isolate, &built, threads);
        command.envs(variables.iter().copied());
        let item = Ran::of(&program.name, command)?;
        let mut ran = ran.lock();
        item.show(&format!("--- {} of {}:", ran.len() + 1, programs.len()))?;
        ran.push(item);
        Ok(())
    };
    thread::scope(|scope| {
        let work = || std::iter::from_fn(next).try_for_each(run_program);
        let workers: Vec<_> = (0..=cores).map(|_| scope.spawn(work)).collect();
        let ended = |worker: thread::ScopedJoinHandle<'_, Result<()>>| {
            let died = |_| Error::new("a thread that runs tests died");
            worker.join().map_err(died)?
        };
        workers.into_iter().try_for_each(ended)
    })?;
    alone.into_iter().try_for_each(run_program)?;
    let ran = ran.into_inner();
    Ok(sum(name, &ran, begun.elapsed()))
}

/// Runs one command beside others, and shows its output when it has ended.
pub fn run_one(name: &str, command: Command) -> Result<Stage> {
    let ran = Ran::of(name, command)?;
    ran.show("===")?;
    Ok(Stage::without_tests(ran.cost, ran.success))
}

fn sum(name: Name, ran: &[Ran], clock: Duration) -> Stage {
    let mut tally = Tally::default();
    for ran in ran {
        tally.add(&ran.tally);
        // One that died has no test that says so.
        if !ran.success && ran.tally.failed == 0 {
            tally.failed += 1;
            tally.failures.push(ran.cost.name.clone());
        }
    }
    Stage {
        cost: Cost {
            name: name.to_string(),
            clock,
            processor: ran.iter().map(|ran| ran.cost.processor).sum(),
        },
        success: ran.iter().all(|ran| ran.success),
        tally: Some(tally),
        programs: ran.iter().map(|ran| ran.cost.clone()).collect(),
    }
}

impl Program {
    fn runs_alone(&self) -> bool {
        let (name, module) = ALONE;
        self.name == name && self.tests.iter().any(|test| test.starts_with(module))
    }

    /// Returns the command that runs the tests as cargo would: through the script `isolate`, which
    /// gives them a network of their own.
    fn command(&self, isolate: &Path, programs: &Path, threads: usize) -> Command {
        let niceness = if PRIORITIZED.contains(&self.name.as_str()) {
            "-5"
        } else if DETERMINISTIC
            .iter()
            .any(|package| self.name.starts_with(package))
        {
            "10"
        } else {
            "0"
        };
        let threads = if self.name == PATIENT {
            2 * threads
        } else {
            threads
        };
        let mut command = Command::new("nice");
        command
            .args(["-n", niceness])
            .args([isolate, &self.path])
            .args(["--include-ignored", "--exact"])
            .args(&self.tests)
            .current_dir(&self.folder)
            .env("CARGO_MANIFEST_DIR", &self.folder)
            .env("BERTH_BIN_DIR", programs)
            .env("RUST_TEST_THREADS", threads.to_string())
            // The tests start Kubernetes' programs hundreds of times, and Go collects garbage most while a heap is small.
            .env("GOGC", "400")
            // The cores are full anyway, and Go's further threads would spin for work.
            .env("GOMAXPROCS", "1")
            .stdin(Stdio::null());
        command
    }
}

impl Ran {
    fn of(name: &str, mut command: Command) -> Result<Self> {
        let begun = Instant::now();
        let cannot = |error: &io::Error| Error::system(format!("cannot run {name}"), error);
        let (reader, writer) = io::pipe().map_err(|error| cannot(&error))?;
        let both = writer.try_clone().map_err(|error| cannot(&error))?;
        let mut child = command
            .stdout(writer)
            .stderr(both)
            .spawn()
            .map_err(|error| cannot_run(&command, &error))?;
        // It holds our ends of the pipe.
        drop(command);
        let lines = lines_of(reader);
        let mut output = Vec::new();
        let (mut has_ended, mut is_left) = (false, false);
        loop {
            match lines.recv_timeout(QUIET_FOR) {
                Ok(line) => {
                    let line = line.map_err(|error| cannot(&error))?;
                    output.extend_from_slice(&line);
                    output.push(b'\n');
                }
                Err(RecvTimeoutError::Disconnected) => break,
                // It may have ended just now, with its last lines still unread. So one more silence must follow.
                Err(RecvTimeoutError::Timeout) if !has_ended => {
                    if begun.elapsed() > TIME_LIMIT {
                        output.extend_from_slice(
                            b"killed at the time limit; run the unfinished tests alone\n",
                        );
                        child.kill().map_err(|error| cannot(&error))?;
                    }
                    has_ended = child.try_wait().map_err(|error| cannot(&error))?.is_some();
                }
                Err(RecvTimeoutError::Timeout) => {
                    let what =
                        "a process that a test started runs on, and holds the tests' output\n";
                    output.extend_from_slice(what.as_bytes());
                    is_left = true;
                    break;
                }
            }
        }
        let processor = processor::of_child(&child).unwrap_or_default();
        let status = child.wait().map_err(|error| cannot(&error))?;
        Ok(Self {
            cost: Cost {
                name: name.to_owned(),
                clock: begun.elapsed(),
                processor,
            },
            success: status.success() && !is_left,
            tally: Tally::of(&String::from_utf8_lossy(&output)),
            output,
        })
    }

    fn show(&self, prefix: &str) -> Result<()> {
        let mut shown = io::stdout().lock();
        let Cost {
            name,
            clock,
            processor,
        } = &self.cost;
        let head = format!("\n{prefix} {name} ({clock:.1?}, processor {processor:.1?})\n");
        let written = shown.write_all(head.as_bytes());
        written
            .and_then(|()| shown.write_all(&self.output))
            .map_err(|error| Error::system("cannot write", &error))
    }
}

/// Read by a thread of its own, which nobody has to wait for.
fn lines_of(output: PipeReader) -> Receiver<io::Result<Vec<u8>>> {
    let (read, lines) = mpsc::channel();
    thread::spawn(move || {
        for line in BufReader::new(output).split(b'\n') {
            if read.send(line).is_err() {
                return;
            }
        }
    });
    lines
}

#[cfg(test)]
mod tests {
    use super::{Command, Duration, Name, Ran, Stage, sum};
    use crate::test::stage::Stages;

    const GOOD: &str =
        "echo 'test result: ok. 2 passed; 0 failed; 0 ignored; 0 measured; 0 filtered out'";

    fn stages(scripts: &[&str]) -> Stages {
        let ran = |script: &&str| {
            let mut command = Command::new("sh");
            command.args(["-c", script]);
            Ran::of("a test", command).expect("sh runs")
        };
        let ran: Vec<Ran> = scripts.iter().map(ran).collect();
        let stage: Stage = sum(Name::Tests, &ran, Duration::ZERO);
        let mut stages = Stages::default();
        stages.add(stage);
        stages
    }

    /// Promise: tests are summed over all programs, and a run in which everything held says so.
    #[test]
    fn good_programs_hold() {
        let stages = stages(&[GOOD, GOOD]);
        assert_eq!(stages.closing_line(), "4 passed, 0 failed");
        assert!(stages.held());
    }

    /// Promise: the processor time is that of the program and of what it started, and a program that only waits has next to none.
    #[test]
    fn processor_time_is_known() {
        let processor = |script: &str| {
            let mut command = Command::new("sh");
            command.args(["-c", script]);
            Ran::of("a test", command).expect("sh runs").cost.processor
        };
        let busy = "sh -c 'i=0; while [ $i -lt 300000 ]; do i=$((i+1)); done'; true";
        let (busy, idle) = (processor(busy), processor("sleep 1"));
        assert!(busy > idle && idle.as_millis() < 500, "{busy:?} {idle:?}");
    }

    /// Promise: a test that leaves a process behind does not hold, and does not hold up the rest.
    #[test]
    fn what_is_left_running_is_said() {
        let begun = std::time::Instant::now();
        let stages = stages(&[&format!("{GOOD}; sleep 60 &")]);
        assert!(begun.elapsed().as_secs() < 60 && !stages.held());
        assert_eq!(stages.closing_line(), "2 passed, 1 failed");
    }

    /// Promise (negative control): a failed or ignored test, a dead program and an empty run do not hold.
    #[test]
    fn nothing_bad_holds() {
        let ignored = GOOD.replace("0 ignored", "1 ignored");
        let failed = GOOD.replace("0 failed", "1 failed");
        for script in ["true", &ignored, &failed, &format!("{GOOD}; exit 101")] {
            assert!(!stages(&[script]).held(), "{script}");
        }
        let dead = stages(&[GOOD, &format!("{GOOD}; kill -9 $$")]);
        assert_eq!(dead.closing_line(), "4 passed, 1 failed");
    }
}
