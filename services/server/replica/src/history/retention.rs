//! Decides how much history to keep. Deleting history never affects the ledger.

use std::time::Duration;

/// The limits on the history's age and size. When a limit is exceeded, the oldest events are
/// deleted, about a hundred revisions at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// Events older than this are deleted. `None` means no age limit.
    pub age: Option<Duration>,
    /// The approximate size on disk above which the oldest events are deleted. `None` means no size
    /// limit.
    pub bytes: Option<u64>,
}

/// The longest interval between two checks for history to delete.
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(60);
/// The shortest interval between two checks for history to delete.
const CHECK_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// Limits how fast events are deleted for their age. The limit is this many times the rate at which
/// a steadily growing history would expire.
///
/// This protects the history from a wrong clock. If the clock is years ahead for an hour, only the
/// oldest few hours of history are lost.
const EXPIRY_SPEEDUP_MAX: f64 = 10.0;

// === impl Retention ===

impl Default for Retention {
    /// Keeps one year of history, up to 4 GiB, which is more than fifteen million events.
    fn default() -> Self {
        Self {
            age: Some(Duration::from_secs(365 * 86_400)),
            bytes: Some(4 << 30),
        }
    }
}

impl Retention {
    /// Returns the interval between two checks for history to delete: a tenth of the age limit, but
    /// between a second and a minute.
    pub(super) fn check_interval(&self) -> Duration {
        let tenth = self.age.map_or(CHECK_INTERVAL_MAX, |age| age / 10);
        tenth.clamp(CHECK_INTERVAL_MIN, CHECK_INTERVAL_MAX)
    }

    /// Returns how many blocks of the history one check may delete for their age. `blocks` is the
    /// total number of blocks, and `elapsed` is the time since the previous check.
    pub(super) fn max_expired_blocks(&self, blocks: usize, elapsed: Duration) -> usize {
        let Some(age) = self.age else { return 0 };
        let part = elapsed.as_secs_f64() / age.as_secs_f64().max(1.0);
        // The product is capped at the total number of blocks, and the cast rounds it down. Add
        // one, so that every check can delete at least one block.
        1 + (blocks as f64 * (part * EXPIRY_SPEEDUP_MAX).min(1.0)) as usize
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: a clock that is far ahead for an hour takes hours of a year away and not the year; a steady history keeps up.
    #[test]
    fn a_wrong_clock_takes_little() {
        let year = Retention::default();
        let hour = Duration::from_secs(3_600);
        let (blocks, looks) = (1_000_000, 60);
        let lost: usize = (0..looks)
            .map(|_| year.max_expired_blocks(blocks, hour / looks))
            .sum();
        let hourly = blocks / (365 * 24);
        assert!((hourly..hourly * 11).contains(&lost), "{lost}");
        let none = Retention { age: None, ..year };
        assert_eq!(none.max_expired_blocks(blocks, hour), 0);
    }
}
