//! Tracks which nodes have changed in Kubernetes, so that the leader's search for departed pods can
//! skip all other nodes.

use super::list::{FACTS_MAX, List};
use super::{FRESH_MS, Facts};
use std::collections::HashSet;

impl List {
    /// Records that the Node with this name, or one of its pods, has changed.
    pub(super) fn mark_node_changed(&mut self, name: &str) {
        self.changed_nodes.take_if(|names| names.len() >= FACTS_MAX);
        if let Some(names) = &mut self.changed_nodes {
            names.insert(name.to_owned());
        }
    }
}

impl Facts {
    /// Returns the names of the nodes whose Node or pods have changed since the last call. Each
    /// call clears the recorded names, so only the scan for departed pods may call this.
    ///
    /// Returns `None` if the caller must assume that every node has changed. That is the case when
    /// a new list has arrived, and when a cluster's reports have stopped or resumed.
    pub fn take_changed_nodes(&self) -> Option<HashSet<String>> {
        let now_ms = self.now_ms();
        let mut changed = HashSet::new();
        let mut is_complete = true;
        for known in self.state().clusters.values_mut() {
            let Some(list) = &mut known.current else {
                continue;
            };
            let is_fresh = now_ms <= list.last_report_ms + FRESH_MS.min(known.stale_after_ms);
            let names = std::mem::replace(&mut list.changed_nodes, is_fresh.then(HashSet::new));
            // `names` is `None` if the list is new, or was stale at the last call. So this
            // comparison is false if the list has just arrived, become stale or become fresh again.
            // In each of these cases, any node may have changed.
            is_complete &= names.is_some() == is_fresh;
            changed.extend(names.into_iter().flatten());
        }
        is_complete.then_some(changed)
    }
}
