//! The one formula by which polling yields to its own cost. It matters only beside very many routes, rules or connections.

use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};

/// Work that a change asks for takes at most a tenth of a core.
const REST_FACTOR: u32 = 10;
/// Polling takes a fiftieth, unless that would make it wait longer than `PAUSE_MAX`.
const PAUSE_FACTOR: u32 = 50;
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// The pace of one repeated piece of work.
#[derive(Debug, Default)]
pub struct Pace {
    /// The lower of the last two costs counts, so that one stall or one rare large round delays nothing.
    costs: [Duration; 2],
    ended_at: Option<Instant>,
}

impl Pace {
    /// Does the work, and notes the calling thread's processor time.
    pub fn run<T>(&mut self, work: impl FnOnce() -> T) -> T {
        let now = || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default();
        let begun = now();
        let outcome = work();
        self.note(now().saturating_sub(begun));
        outcome
    }

    /// Notes work that has just ended.
    pub fn note(&mut self, cost: Duration) {
        self.costs = [self.costs[1], cost];
        self.ended_at = Some(Instant::now());
    }

    /// How long a change has to wait after the last run.
    pub fn rest(&self) -> Duration {
        self.cost() * REST_FACTOR
    }

    /// How long a run without a change has to wait.
    pub fn pause(&self) -> Duration {
        PAUSE_MAX.min(self.cost() * PAUSE_FACTOR).max(self.rest())
    }

    pub fn is_rested(&self) -> bool {
        self.ended_at.is_none_or(|at| at.elapsed() >= self.rest())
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
            pace.note(Duration::from_millis(cost_ms));
            pace.pause().as_millis()
        });
        assert_eq!(pauses_ms, [0, 50, 10_000, 10_000, 60_000, 60_000, 90_000]);
    }
}
