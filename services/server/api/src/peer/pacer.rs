//! Slows down transfers of snapshots and history to other replicas while this server is serving
//! pods, so that they do not delay ADDs.

use berth_domain::id::Revision;
use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::Instant;

/// The rate at which a busy server sends snapshots and history, to all members together.
const BUSY_BYTES_PER_S: f64 = 16e6;
/// A server counts as busy for this long after each change of the ledger.
const BUSY_FOR: Duration = Duration::from_millis(100);

/// Limits the rate of transfers to other members while the server is busy. There is one per
/// process.
#[derive(Debug, Default)]
pub struct Pacer(Mutex<Option<Budget>>);

#[derive(Debug)]
struct Budget {
    revision: Revision,
    busy_until: Instant,
    /// The time by which all bytes sent so far would have been sent at the limited rate.
    paid_at: Instant,
}

impl Pacer {
    /// Returns the time at which `bytes` more bytes may be sent. `revision` is the ledger's newest
    /// revision; a change of it marks the server as busy.
    pub fn due(&self, bytes: usize, revision: Revision, now: Instant) -> Instant {
        let mut guard = self.0.lock();
        let budget = guard.get_or_insert(Budget {
            revision,
            busy_until: now,
            paid_at: now,
        });
        if std::mem::replace(&mut budget.revision, revision) != revision {
            budget.busy_until = now + BUSY_FOR;
        }
        if now >= budget.busy_until {
            return now;
        }
        let cost = Duration::from_secs_f64(bytes as f64 / BUSY_BYTES_PER_S);
        budget.paid_at = budget.paid_at.max(now) + cost;
        budget.paid_at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: a transfer keeps to the budget while the ledger changes. An idle server never waits (the control).
    #[test]
    fn only_a_busy_server_waits() {
        let seconds = |changes_per_part: u64| {
            let pacer = Pacer::default();
            let begun = Instant::now();
            let mut now = begun;
            for part in 0..=100 {
                let bytes = (BUSY_BYTES_PER_S / 50.0) as usize;
                now = pacer.due(bytes, Revision(part * changes_per_part), now);
            }
            (now - begun).as_secs_f64()
        };
        assert_eq!(seconds(0), 0.0);
        assert_eq!(seconds(5).round(), 2.0);
    }
}
