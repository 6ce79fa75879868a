//! Slows the transfer of a snapshot or the history while pods are served, so that it does not delay them.

use berth_domain::id::Revision;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// A busy server sends so much in a second, to all members together.
const BUSY_BYTES_PER_S: f64 = 16e6;
/// A server is busy for so long after a change.
const BUSY_FOR: Duration = Duration::from_millis(100);

/// One per process.
#[derive(Debug, Default)]
pub struct Pacer(Mutex<Option<Budget>>);

#[derive(Debug)]
struct Budget {
    revision: Revision,
    busy_until: Instant,
    /// When all that was sent while busy is paid for.
    paid_at: Instant,
}

impl Pacer {
    /// Returns when so many bytes may be sent. `revision` is the newest one.
    pub fn due(&self, bytes: usize, revision: Revision, now: Instant) -> Instant {
        let mut budget = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let budget = budget.get_or_insert(Budget {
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
