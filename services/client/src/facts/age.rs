//! Converts local times to the leader's clock, to report when the API server last confirmed the
//! Kubernetes state.

use berth_proto::v1::FactsAck;
use tokio::time::Instant;

/// The leader's clock reading from its last acknowledgement, and the local time at which that
/// arrived. A network delay can only make the reported state seem older than it is.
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
            let (later, earlier) = (
                at.saturating_duration_since(read_at),
                read_at.saturating_duration_since(at),
            );
            (clock_ms as i64).saturating_add(later.as_millis() as i64 - earlier.as_millis() as i64)
        })
    }
}
