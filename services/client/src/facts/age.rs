//! Converts local times to the leader's clock, to report when the API server last confirmed the
//! Kubernetes state.

use berth_proto::v1::FactsAck;
use tokio::time::Instant;

/// Relates the leader's clock to ours. It holds the leader's time from its last acknowledgement,
/// and our own time when that acknowledgement arrived.
///
/// A network delay makes this inexact, but only in the safe direction: the reported state seems
/// older than it is.
#[derive(Default)]
pub(super) struct LeaderClock(Option<(u64, Instant)>);

impl LeaderClock {
    pub(super) fn set(&mut self, ack: &FactsAck) {
        self.0 = Some((ack.clock_ms, Instant::now()));
    }

    pub(super) fn time_ms(&self, instant: Option<Instant>) -> Option<i64> {
        self.0.zip(instant).map(|((clock_ms, read_at), at)| {
            // Compute the difference in both directions, because a `Duration` cannot be negative.
            // One of the two is zero.
            let later = at.saturating_duration_since(read_at);
            let earlier = read_at.saturating_duration_since(at);
            (clock_ms as i64).saturating_add(later.as_millis() as i64 - earlier.as_millis() as i64)
        })
    }
}
