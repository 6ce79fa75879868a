//! Tracks which nodes have changed in Kubernetes. The leader periodically searches for pods that
//! are gone, and that search can skip the unchanged nodes.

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
    /// Returns the names of the nodes that have changed since the last call. A node counts as
    /// changed if its Node object or one of its pods has changed. Each call clears the recorded
    /// names, so there must be only one caller: the leader's search for pods that are gone.
    ///
    /// Returns `None` if the caller must assume that every node has changed. That happens after the
    /// operator has sent all of a cluster's objects again, and after a cluster's reports have
    /// stopped or resumed.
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
