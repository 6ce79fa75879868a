//! Detects jumps of the wall clock that timestamps the log entries. The leader must notice a jump
//! when it happens. Afterwards, a forward jump would look the same as a period in which there was
//! no leader.

use berth_domain::CLOCKS_DIFFER_MS;
use berth_domain::id::Revision;
use berth_domain::row::ClockStep;

/// Detects jumps of the leader's wall clock during one raft term, by comparing it with the
/// monotonic clock.
#[derive(Clone, Copy, Debug, Default)]
pub struct StepDetector {
    first_revision: Revision,
    /// The last reading of the wall clock. Initially, it is the time that the previous leader last
    /// wrote to the ledger.
    wall_ms: u64,
    /// The monotonic time at which the wall clock was last read.
    ///
    /// The next field, `since_ms`, is the monotonic time of the last jump. If there was no jump, it
    /// is the time of the term's first reading.
    read_at_ms: Option<u64>,
    since_ms: u64,
}

impl StepDetector {
    /// Creates a detector for a term that starts when the ledger has this revision and wall-clock
    /// time.
    pub fn new(revision: Revision, wall_ms: u64) -> Self {
        Self {
            first_revision: Revision(revision.0 + 1),
            wall_ms,
            ..Self::default()
        }
    }

    pub(super) fn read(&mut self, now_ms: u64, wall_ms: u64) -> Option<ClockStep> {
        let read_at_ms = self.read_at_ms.replace(now_ms);
        let passed_ms = read_at_ms.map_or(0, |at_ms| now_ms.saturating_sub(at_ms));
        let expected_ms = std::mem::replace(&mut self.wall_ms, wall_ms).saturating_add(passed_ms);
        if read_at_ms.is_none() {
            self.since_ms = now_ms;
        }
        // On the term's first reading, a later time is not a jump, because any amount of time may
        // have passed since the previous leader's last entry.
        let is_plausible = read_at_ms.is_none() && wall_ms >= expected_ms;
        if is_plausible || wall_ms.abs_diff(expected_ms) <= CLOCKS_DIFFER_MS {
            return None;
        }
        Some(ClockStep {
            revision: Revision(0),
            since: read_at_ms.map(|_| self.first_revision),
            from_wall_ms: expected_ms,
            to_wall_ms: wall_ms,
            lasted_ms: now_ms.saturating_sub(std::mem::replace(&mut self.since_ms, now_ms)),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: u64 = 3_600_000;

    /// Promise: a jump in a term is a step, and so is a new leader's clock that is behind. A late start is none (the control).
    #[test]
    fn jumps_are_steps() {
        let mut late = StepDetector::new(Revision(7), HOUR_MS);
        assert_eq!(late.read(100, 9 * HOUR_MS), None);
        assert_eq!(late.read(100 + HOUR_MS, 10 * HOUR_MS), None);
        let step = late.read(100 + HOUR_MS, 18 * HOUR_MS).expect("a step");
        assert_eq!(step.since, Some(Revision(8)));
        assert_eq!([step.from_wall_ms, step.lasted_ms], [10 * HOUR_MS, HOUR_MS]);
        let behind = StepDetector::new(Revision(7), 9 * HOUR_MS).read(100, HOUR_MS);
        assert_eq!(behind.map(|step| step.since), Some(None));
    }
}
