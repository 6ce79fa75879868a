//! Caches the nftables chains that were built for the policy rule lists in use. A full node has
//! hundreds of these chains, and starting a pod changes only a few of them.

use std::collections::HashMap;
use std::sync::Arc;

use berth_policy::Rules;
use parking_lot::Mutex;

use super::{Direction, Policies, rules};
use crate::kernel::nftables::{Chain, Set};

/// The nftables chains and sets for one list of policy rules in one direction.
#[derive(Debug)]
pub struct Compiled {
    /// The chain for request packets, followed by the chain for reply packets.
    pub chains: [Chain; 2],
    /// The nftables sets that hold the rules' IP blocks.
    pub blocks: Vec<Set>,
}

#[derive(Debug, Default)]
pub struct Cache(Mutex<HashMap<Vec<u8>, Entry>>);

#[derive(Debug)]
struct Entry {
    compiled: Arc<Compiled>,
    is_used: bool,
}

impl Cache {
    /// Removes the cache entries that have not been used since the last call.
    pub fn sweep(&mut self) {
        let entries = self.0.get_mut();
        entries.retain(|_, entry| std::mem::take(&mut entry.is_used));
    }
}

impl Policies {
    pub(super) fn compiled(
        &self,
        direction: Direction,
        list: &Rules,
        compile: impl FnOnce() -> Compiled,
    ) -> Arc<Compiled> {
        let mut entries = self.cache.0.lock();
        let entry = entries
            .entry(self.cache_key(direction, list))
            .or_insert_with(|| Entry {
                compiled: Arc::new(compile()),
                is_used: true,
            });
        entry.is_used = true;
        Arc::clone(&entry.compiled)
    }

    /// Builds the cache key from everything that the nftables chains depend on. That is the
    /// direction, the rule groups, and for each peer set whether it is empty and whether its keys
    /// include ports.
    fn cache_key(&self, direction: Direction, list: &Rules) -> Vec<u8> {
        let mut key = vec![direction as u8];
        key.extend(list.groups.len().to_le_bytes());
        key.extend(list.groups.iter().flat_map(|group| group.id));
        for id in list.set_ids() {
            key.extend_from_slice(&self.sets.get(&id).map_or([0; 2], |[ipv4, ipv6]| {
                [rules::shape(ipv4), rules::shape(ipv6)]
            }));
        }
        key
    }
}
