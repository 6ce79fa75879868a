//! Timers for periodic checks. They all count from the same starting point, so their ticks coincide
//! and an idle replica wakes up less often.

use std::sync::LazyLock;
use std::time::Duration;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};

static FIRST: LazyLock<Instant> = LazyLock::new(Instant::now);

/// Returns a timer that ticks immediately, and then at each multiple of `period` since the
/// process's first timer was created.
pub fn every(period: Duration) -> Interval {
    // The start is in the past, so ticks have been missed. With `Skip`, only one of them fires.
    let mut ticks = interval_at(*FIRST, period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    ticks
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: a timer that starts later ticks at once, and then together with an earlier one.
    #[tokio::test]
    async fn timers_tick_together() {
        let period = Duration::from_millis(40);
        let first = every(period).tick().await;
        tokio::time::sleep(period / 4).await;
        let mut later = every(period);
        assert_eq!(later.tick().await, first);
        assert_eq!(
            (later.tick().await - first).as_nanos() % period.as_nanos(),
            0
        );
    }
}
