//! Tracks the servers whose disks have stopped completing writes. Each server reports this to the
//! others, so that `berthctl check` on the leader can name all of them.

use berth_domain::id::MemberId;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Maps each server whose disk is stuck to the time for which a write has been pending. All clones
/// share the same map.
#[derive(Clone, Debug, Default)]
pub struct StuckDisks(Arc<Mutex<BTreeMap<MemberId, Duration>>>);

impl StuckDisks {
    /// A disk counts as stuck if a write has been pending for this long. A busy disk needs at most
    /// a few seconds.
    pub const AFTER: Duration = Duration::from_secs(15);

    /// Records how long a server's durable writes take, or how long one has been pending.
    pub fn record(&self, member: MemberId, write_time: Duration) {
        if write_time >= Self::AFTER {
            self.servers().insert(member, write_time);
        } else {
            self.servers().remove(&member);
        }
    }

    /// Returns how long the server has been unable to write, or `None` if its disk works.
    pub fn of(&self, member: MemberId) -> Option<Duration> {
        self.servers().get(&member).copied()
    }

    fn servers(&self) -> MutexGuard<'_, BTreeMap<MemberId, Duration>> {
        self.0.lock()
    }
}
