//! Tracks the servers whose scheduled backups keep failing. Each server reports this to the others,
//! so that `berthctl check` on the leader can name all of them.

use berth_domain::id::MemberId;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::Arc;

/// For each server whose backups are failing, the time of its newest backup in seconds since the
/// Unix epoch, or 0 if it has none. Clones share the same state.
#[derive(Clone, Debug, Default)]
pub struct StaleBackups(Arc<Mutex<Servers>>);

#[derive(Debug, Default)]
struct Servers {
    own: Option<u64>,
    others: BTreeMap<MemberId, u64>,
}

impl StaleBackups {
    pub fn own(&self) -> Option<u64> {
        self.servers().own
    }

    pub fn set_own(&self, saved_s: Option<u64>) {
        self.servers().own = saved_s;
    }

    pub fn of(&self, member: MemberId) -> Option<u64> {
        self.servers().others.get(&member).copied()
    }

    pub fn set(&self, member: MemberId, saved_s: Option<u64>) {
        let others = &mut self.servers().others;
        match saved_s {
            Some(saved_s) => others.insert(member, saved_s),
            None => others.remove(&member),
        };
    }

    fn servers(&self) -> MutexGuard<'_, Servers> {
        self.0.lock()
    }
}
