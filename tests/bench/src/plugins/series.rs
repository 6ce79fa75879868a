//! Runs one round of the plugin benchmark: a series of ADDs, followed by a DEL for each.

use std::path::Path;
use std::time::{Duration, Instant};

use berth_loadtest::Error;

use super::call::Call;
use super::report::PluginSamples;

/// A CNI plugin to measure, together with its network configuration.
pub(crate) trait Subject {
    fn program(&self) -> &Path;
    /// Returns the CNI network configuration for the sandbox with this number.
    fn config(&self, number: u64) -> String;

    fn call(&self, verb: &'static str, number: u64) -> Call {
        let config = self.config(number);
        Call {
            verb,
            number,
            config,
        }
    }
}

/// The limits on the length of one round of the plugin benchmark.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Series {
    pub(crate) calls: u32,
    /// The time limit of a round. After it, no further ADD is started, unless fewer than `MIN_ADDS`
    /// have run.
    pub(crate) time_limit: Duration,
}

/// The number of ADDs that run even after the time limit, so that a slow plugin still gets a
/// median.
const MIN_ADDS: u32 = 5;

// === impl Series ===

impl Series {
    /// Runs one round, and records the latencies and failures in `turns`. The sandboxes are
    /// numbered from `next`, which is advanced.
    pub(crate) fn run_round(
        &self,
        subject: &dyn Subject,
        next: &mut u64,
        turns: &mut PluginSamples,
    ) -> Result<(), Error> {
        let first = *next;
        let begun = Instant::now();
        for at in 0..self.calls {
            if at >= MIN_ADDS && begun.elapsed() > self.time_limit {
                break;
            }
            let answer = subject.call("ADD", *next).run(subject.program())?;
            turns.add.record(answer);
            *next += 1;
        }
        for number in first..*next {
            let answer = subject.call("DEL", number).run(subject.program())?;
            turns.del.record(answer);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::PermissionsExt;
    use std::path::{Path, PathBuf};
    use std::time::Duration;

    use super::{MIN_ADDS, Series, Subject};
    use crate::plugins::report::PluginSamples;

    struct Script(PathBuf);

    impl Subject for Script {
        fn program(&self) -> &Path {
            &self.0
        }

        fn config(&self, number: u64) -> String {
            format!("config {number}\n")
        }
    }

    fn turn(script: &str, seconds: u64) -> (PluginSamples, u64, String) {
        // Another test's child would inherit the script while it is written, and then it could not be executed.
        static ALONE: parking_lot::Mutex<()> = parking_lot::Mutex::new(());
        let _alone = ALONE.lock();
        let folder = tempfile::tempdir().unwrap();
        let program = folder.path().join("plugin");
        let seen = folder.path().join("seen");
        let head = format!(
            "#!/bin/sh\nread a b; echo $CNI_COMMAND $b >> {}\n",
            seen.display()
        );
        fs::write(&program, head + script).unwrap();
        fs::set_permissions(&program, Permissions::from_mode(0o755)).unwrap();
        let series = Series {
            calls: 8,
            time_limit: Duration::from_secs(seconds),
        };
        let (mut next, mut turns) = (3, PluginSamples::new("script"));
        let script = Script(program);
        series.run_round(&script, &mut next, &mut turns).unwrap();
        (turns, next, fs::read_to_string(seen).unwrap())
    }

    /// Promise: each ADD of a turn is another sandbox's, and each has its DEL; a refusal is counted by what it said, not timed.
    #[test]
    fn a_turn_is_made_and_undone() {
        let refuse =
            "[ $b = 5 ] && [ $CNI_COMMAND = ADD ] && echo '{\"msg\": \"no\"}' && exit 1; exit 0";
        let (turns, next, seen) = turn(refuse, 60);
        assert_eq!(next, 11);
        let calls = |verb| (3..11).map(move |number| format!("{verb} {number}\n"));
        assert_eq!(seen, calls("ADD").chain(calls("DEL")).collect::<String>());
        let plugin = turns.result();
        assert_eq!((plugin.add.count, plugin.del.count), (7, 8));
        assert_eq!(plugin.failed.get("no"), Some(&1));
    }

    /// Promise: a slow plugin's turn ends early, but not before there is a median.
    #[test]
    fn a_slow_turn_ends_early() {
        let (turns, next, _) = turn("exit 0", 0);
        assert_eq!(next, 3 + u64::from(MIN_ADDS));
        assert_eq!(turns.result().add.count, u64::from(MIN_ADDS));
    }
}
