//! The chains of the rule lists in use. A full node has hundreds, and a pod's start changes only a few.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use berth_proto::v1::RuleList;
use prost::Message;

use super::{Direction, Policies, rules};
use crate::kernel::nftables::{Chain, Set};

/// One list in one direction.
#[derive(Debug)]
pub struct Compiled {
    /// For requests and for replies.
    pub chains: [Chain; 2],
    /// The sets of its address blocks.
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
    /// Forgets what was not used since the last call.
    pub fn sweep(&mut self) {
        let entries = self.0.get_mut().unwrap_or_else(PoisonError::into_inner);
        entries.retain(|_, entry| std::mem::take(&mut entry.is_used));
    }
}

impl Policies {
    pub(super) fn compiled(
        &self,
        direction: Direction,
        list: &RuleList,
        compile: impl FnOnce() -> Compiled,
    ) -> Arc<Compiled> {
        let mut entries = self.cache.0.lock().unwrap_or_else(PoisonError::into_inner);
        let entry = entries
            .entry(self.cache_key(direction, list))
            .or_insert_with(|| Entry {
                compiled: Arc::new(compile()),
                is_used: true,
            });
        entry.is_used = true;
        Arc::clone(&entry.compiled)
    }

    /// All that the chains depend on.
    fn cache_key(&self, direction: Direction, list: &RuleList) -> Vec<u8> {
        let mut key = list.encode_length_delimited_to_vec();
        key.push(direction as u8);
        for id in rules::set_ids(list) {
            key.extend_from_slice(&self.sets.get(&id).map_or([0; 2], |[ipv4, ipv6]| {
                [rules::shape(ipv4), rules::shape(ipv6)]
            }));
        }
        key
    }
}
