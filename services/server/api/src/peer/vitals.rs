//! Tracks the members' health data ("vitals"). Each frame between replicas reports the sender's
//! disk latency, and how much of the history the sender has. The leader uses this to decide which
//! learner to promote, and which member can take over the leadership.

use berth_domain::id::{MemberId, Revision};
use berth_proto::peer::v1;
use berthd_leader::{Backend, StuckDisks};
use berthd_replica::ticker;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How often this replica updates its own health data. That is often enough to detect a stuck disk
/// within a few heartbeats, and each update is only a short query on the raft thread.
const UPDATE_INTERVAL: Duration = Duration::from_millis(500);
/// How long a member's reported health data remains valid. Every raft heartbeat carries this data,
/// so a running member sends it many times in this period.
const FRESH_FOR: Duration = Duration::from_secs(3);

/// The health data that a member sends with each frame.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Vitals {
    /// The duration of the member's durable writes, in microseconds. This is the moving average, or
    /// the time that a pending write has taken so far if that is longer.
    pub sync_micros: u64,
    /// The revision up to which the member's history is complete, or 0 if a part of it is missing.
    pub history: Revision,
    /// `Some` if the member's scheduled backups are failing. The value is the time of its newest
    /// backup, in seconds since the Unix epoch. See [`berthd_leader::StaleBackups`].
    pub stale_backup_s: Option<u64>,
}

/// The latest health data of this replica and of the other members. There is one table per process,
/// which all clones share.
#[derive(Clone, Debug, Default)]
pub struct VitalsTable {
    pages: Arc<Mutex<Pages>>,
}

#[derive(Debug, Default)]
struct Pages {
    own: Vitals,
    others: BTreeMap<MemberId, (Vitals, Instant)>,
}

/// Measures how long the disk has been stuck, meaning that writes are pending and none of them
/// completes.
#[derive(Debug, Default)]
struct StallTimer {
    persisted: u64,
    since: Option<Instant>,
}

// === impl VitalsTable ===

impl VitalsTable {
    /// Returns this replica's own health data, which is sent to the other members.
    pub fn own(&self) -> Vitals {
        self.pages().own
    }

    pub(crate) fn record(&self, from: MemberId, vitals: Vitals) {
        self.pages().others.insert(from, (vitals, Instant::now()));
    }

    /// Returns the health data that a member has reported within `FRESH_FOR`, if any.
    pub fn of(&self, member: MemberId) -> Option<Vitals> {
        let pages = self.pages();
        let (vitals, at) = pages.others.get(&member)?;
        (at.elapsed() <= FRESH_FOR).then_some(*vitals)
    }

    /// Periodically updates this replica's own health data. Runs until the task is aborted.
    ///
    /// `probe_time` returns how long a test write has been pending. That write finds a stuck disk
    /// even while the raft log is idle.
    pub async fn keep_updated(&self, backend: &Backend, probe_time: impl Fn() -> Duration) {
        let reads = &backend.reads;
        let mut ticks = ticker::every(UPDATE_INTERVAL);
        let mut stuck = StallTimer::default();
        loop {
            ticks.tick().await;
            let seen = reads.read_stale(|_, status| status.clone());
            let Ok(status) = seen.await else {
                continue;
            };
            let waits = status.batches_in_flight > 0;
            let waited_micros = stuck.waited(Instant::now(), status.persisted_index, waits);
            // The average only falls with further writes. Limit it, so that a disk which has
            // recovered does not count as stuck in an idle cluster.
            let average = Duration::from_micros(status.sync_micros).min(StuckDisks::AFTER / 2);
            let pending = Duration::from_micros(waited_micros).max(probe_time());
            let write_time = average.max(pending);
            backend
                .stuck_disks
                .record(MemberId(status.member), write_time);
            self.pages().own = Vitals {
                sync_micros: u64::try_from(write_time.as_micros()).unwrap_or(u64::MAX),
                history: reads.history().complete_through(),
                stale_backup_s: backend.stale_backups.own(),
            };
        }
    }

    fn pages(&self) -> MutexGuard<'_, Pages> {
        self.pages.lock()
    }
}

// === impl Stuck ===

impl StallTimer {
    /// Returns how many microseconds writes have been pending without any of them completing.
    /// `waits` is true if a write is pending now.
    fn waited(&mut self, now: Instant, persisted: u64, waits: bool) -> u64 {
        if !waits || persisted != self.persisted {
            *self = Self {
                persisted,
                since: waits.then_some(now),
            };
        }
        let since = self.since.map_or(Duration::ZERO, |since| now - since);
        u64::try_from(since.as_micros()).unwrap_or(u64::MAX)
    }
}

// === impl Vitals ===

impl From<Vitals> for v1::Vitals {
    fn from(vitals: Vitals) -> Self {
        Self {
            sync_micros: vitals.sync_micros,
            history_revision: vitals.history.0,
            stale_backup_s: vitals.stale_backup_s,
        }
    }
}

impl From<v1::Vitals> for Vitals {
    fn from(vitals: v1::Vitals) -> Self {
        Self {
            sync_micros: vitals.sync_micros,
            history: Revision(vitals.history_revision),
            stale_backup_s: vitals.stale_backup_s,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: what a member said is known for a while and not for ever.
    #[tokio::test(start_paused = true)]
    async fn peer_vitals_expire() {
        let vitals_table = VitalsTable::default();
        let said = Vitals {
            sync_micros: 400,
            history: Revision(7),
            stale_backup_s: None,
        };
        vitals_table.record(MemberId(2), said);
        assert_eq!(
            (vitals_table.of(MemberId(2)), vitals_table.of(MemberId(3))),
            (Some(said), None)
        );
        tokio::time::advance(FRESH_FOR + Duration::from_millis(1)).await;
        assert_eq!(vitals_table.of(MemberId(2)), None);
    }

    /// Promise: a write that does not come back counts while it is waited for; progress begins the wait anew.
    #[test]
    fn a_stuck_write_counts() {
        let (mut stuck, begun) = (StallTimer::default(), Instant::now());
        let at = |ms| begun + Duration::from_millis(ms);
        assert_eq!(stuck.waited(at(0), 5, true), 0);
        assert_eq!(stuck.waited(at(900), 5, true), 900_000);
        assert_eq!(stuck.waited(at(1_000), 6, true), 0);
        assert_eq!(stuck.waited(at(1_500), 6, true), 500_000);
        assert_eq!(stuck.waited(at(1_600), 6, false), 0);
        assert_eq!(stuck.waited(at(9_000), 6, false), 0);
    }
}
