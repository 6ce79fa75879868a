//! The servers whose scheduled backups keep failing. Each tells the others, so that the leader's findings name them all.

use berth_domain::id::MemberId;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Each such server has the time of its newest backup, in seconds since 1970; 0 = it has none. Clones share their state.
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
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
