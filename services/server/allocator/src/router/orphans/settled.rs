//! Lets the scan for departed pods skip the nodes on which there is nothing to find.
//!
//! A node is "settled" if Kubernetes lists the node and shows all its pods as running. The node
//! must also not have rebooted since those pods got their addresses. Time alone cannot make such a
//! node or its pods count as gone. So the scan skips the node until it changes in the ledger or in
//! Kubernetes.

use super::{Evidence, late_note};
use berth_domain::Ledger;
use berth_domain::id::{NodeId, NodeName};
use berth_domain::row::{Allocation, Change, Node};
use berthd_facts::{Kubelet, Lookup};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Returns the nodes that must be scanned again because of a change to the ledger.
pub(super) fn nodes_affected_by(change: &Change) -> [Option<NodeId>; 2] {
    match change {
        Change::Allocation { before, after, .. } => {
            [before, after].map(|row| row.as_ref().map(|row| row.node))
        }
        Change::Node { id: node, .. } | Change::Session { node, .. } => [Some(*node), None],
        _ => [None, None],
    }
}

impl Evidence {
    /// Updates `settled`, the set of nodes that the scan skips. If a node has changed in Kubernetes
    /// since the last scan, it is removed from the set.
    pub(super) fn unsettle_changed(&self, ledger: &Ledger, settled: &mut BTreeSet<NodeId>) {
        let Some(names) = self.facts.take_changed_nodes() else {
            return settled.clear();
        };
        for name in names.iter().flat_map(|name| NodeName::new(name)) {
            if let Some(node) = ledger.node_named(&name) {
                settled.remove(&node.id);
            }
        }
    }

    /// Returns true if later scans may skip the node until it changes. `held` must contain all of
    /// the node's allocations.
    pub(super) fn is_settled(&self, node: &Node, held: &[&Arc<Allocation>]) -> bool {
        self.facts.node_matches(node.name.as_str(), |_| true)
            && held
                .iter()
                .all(|row| self.is_running(node, row) && late_note(row, &self.facts).is_none())
    }

    /// Returns true if Kubernetes shows the allocation's pod as running on `node`, and the node has
    /// not rebooted since the allocation was made.
    fn is_running(&self, node: &Node, row: &Allocation) -> bool {
        let cluster = &row.key.cluster;
        let name = node.name.as_str();
        let is_same_boot = matches!(
            self.facts.kubelet(cluster, name, |_| true),
            Kubelet::Present { boot, .. } if row.boot.as_str().is_empty() || boot == row.boot.as_str()
        );
        let is_listed = matches!(
            self.facts.pod(cluster, &row.pod.namespace, &row.pod.name),
            Lookup::Known(fact, _)
                if fact.uid == row.pod.uid.as_str() && !fact.no_address && fact.node.as_str() == name
        );
        // Never skip a node that has pods of a load test. The stored state of those pods is deleted
        // when the test ends, and `take_changed_nodes` does not report that as a change.
        is_same_boot && is_listed && !cluster.is_load_test()
    }
}
