//! Computes exponential backoff between retries.

use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBackoff, ExponentialBuilder};

/// The first backoff delay. It is short so that a watch that ended normally is resumed with no
/// noticeable gap.
const FIRST: Duration = Duration::from_millis(100);
/// The longest backoff delay. If the API server recovers, the operator notices within this time.
/// While it is down, the operator sends it about twelve requests a minute for each watched kind.
const LONGEST: Duration = Duration::from_secs(5);

/// An exponential backoff. The delay doubles with each consecutive attempt that ends quickly.
#[derive(Debug)]
pub struct Backoff(ExponentialBackoff);

impl Backoff {
    /// Creates a backoff that starts at the shortest delay.
    pub fn new() -> Self {
        let delays = ExponentialBuilder::new()
            .with_min_delay(FIRST)
            .with_max_delay(LONGEST)
            .without_max_times();
        Self(delays.build())
    }

    /// Returns to the shortest delay. Call this after a success.
    pub fn reset(&mut self) {
        *self = Self::new();
    }

    /// Returns the delay before the next attempt, given how long the last one ran. An attempt that
    /// ran for at least half of `LONGEST` resets the backoff.
    pub fn next_delay(&mut self, lasted: Duration) -> Duration {
        if lasted >= LONGEST / 2 {
            self.reset();
        }
        self.0.next().unwrap_or(LONGEST)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Backoff, LONGEST};

    /// Promise: a server that refuses at once is asked less and less; one that ends a watch in good time, at once.
    #[test]
    fn only_what_is_over_at_once_is_waited_for() {
        let mut pauses = Backoff::new();
        let first = pauses.next_delay(Duration::ZERO);
        let refused: Vec<_> = (0..9).map(|_| pauses.next_delay(Duration::ZERO)).collect();
        assert!(refused.is_sorted() && refused[0] > first);
        assert_eq!(refused[8], LONGEST);
        assert_eq!(pauses.next_delay(LONGEST * 6), first);
    }
}
