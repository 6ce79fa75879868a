//! Decides how much history to keep. The ledger does not depend on any of it.

use std::time::Duration;

/// What is dropped, a block of about a hundred event groups at a time; the oldest goes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// What is older; none = nothing for its age.
    pub age: Option<Duration>,
    /// What is more on the disk, about, in bytes; none = nothing for its size.
    pub bytes: Option<u64>,
}

/// Between two looks, at most.
const LOOK_EVERY: Duration = Duration::from_secs(60);
/// And at least.
const LOOK_EVERY_LEAST: Duration = Duration::from_secs(1);
/// Age takes away so many times as much as a steady history loses by it: a clock that is years ahead for an hour costs the oldest hours.
const HASTE: f64 = 10.0;

// === impl Retention ===

impl Default for Retention {
    /// A year, and 4 GiB: over fifteen million events.
    fn default() -> Self {
        Self {
            age: Some(Duration::from_secs(365 * 86_400)),
            bytes: Some(4 << 30),
        }
    }
}

impl Retention {
    /// Between two looks.
    pub(super) fn every(&self) -> Duration {
        let tenth = self.age.map_or(LOOK_EVERY, |age| age / 10);
        tenth.clamp(LOOK_EVERY_LEAST, LOOK_EVERY)
    }

    /// Of so many blocks, how many may go for their age after that time.
    pub(super) fn by_age(&self, blocks: usize, elapsed: Duration) -> usize {
        let Some(age) = self.age else { return 0 };
        let part = elapsed.as_secs_f64() / age.as_secs_f64().max(1.0);
        // Rounded down; a part of all that there are.
        1 + (blocks as f64 * (part * HASTE).min(1.0)) as usize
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
        let lost: usize = (0..looks).map(|_| year.by_age(blocks, hour / looks)).sum();
        let hourly = blocks / (365 * 24);
        assert!((hourly..hourly * 11).contains(&lost), "{lost}");
        let none = Retention { age: None, ..year };
        assert_eq!(none.by_age(blocks, hour), 0);
    }
}
