//! Limits how often repeated work runs, based on how much CPU time it takes. This has an effect
//! only on nodes with very many routes, rules or connections.

use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};

/// After a run, a task must wait at least this many times as long as the CPU time that it used. So
/// even if changes keep triggering the task, it uses at most a tenth of a core.
const MIN_WAIT_FACTOR: u32 = 10;
/// If nothing changes, a task polls again after this many times the CPU time of its last run. So
/// polling uses a fiftieth of a core. The wait is capped at `PAUSE_MAX`.
const PAUSE_FACTOR: u32 = 50;
/// The longest wait between two polls. It is exceeded only if polling this often would use more
/// than a tenth of a core.
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// Tracks the CPU cost of one repeated task, and computes how long to wait before running it again.
#[derive(Debug, Default)]
pub struct Pace {
    /// The CPU times of the last two runs. The lower one is used, so that a single stall or an
    /// unusually large run does not cause a long wait.
    costs: [Duration; 2],
    ended_at: Option<Instant>,
}

impl Pace {
    /// Runs `work`, and records how much CPU time the calling thread spent on it.
    pub fn run<T>(&mut self, work: impl FnOnce() -> T) -> T {
        let now = || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default();
        let begun = now();
        let outcome = work();
        self.record_cost(now().saturating_sub(begun));
        outcome
    }

    /// Records the CPU time of a run that has just finished.
    pub fn record_cost(&mut self, cost: Duration) {
        self.costs = [self.costs[1], cost];
        self.ended_at = Some(Instant::now());
    }

    /// Returns the minimum wait after the last run before the task may run again in response to a
    /// change.
    pub fn min_wait(&self) -> Duration {
        self.cost() * MIN_WAIT_FACTOR
    }

    /// Returns how long to wait after the last run before polling again if nothing has changed.
    pub fn pause(&self) -> Duration {
        PAUSE_MAX
            .min(self.cost() * PAUSE_FACTOR)
            .max(self.min_wait())
    }

    pub fn has_waited_enough(&self) -> bool {
        self.ended_at
            .is_none_or(|at| at.elapsed() >= self.min_wait())
    }

    pub fn is_due(&self) -> bool {
        self.ended_at.is_none_or(|at| at.elapsed() >= self.pause())
    }

    fn cost(&self) -> Duration {
        self.costs[0].min(self.costs[1])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: one dear run delays nothing. Dear runs in a row wait up to a minute, and never take more than a tenth of a core.
    #[test]
    fn polling_yields_to_its_cost() {
        let mut pace = Pace::default();
        let pauses_ms = [1, 200, 200, 2_000, 2_000, 9_000, 9_000].map(|cost_ms| {
            pace.record_cost(Duration::from_millis(cost_ms));
            pace.pause().as_millis()
        });
        assert_eq!(pauses_ms, [0, 50, 10_000, 10_000, 60_000, 60_000, 90_000]);
    }
}
