//! Decides whether a recovery must wait for an operator. An operator that is away may know claims
//! that the ledger has lost, and pods that a silent node has not reported.

use crate::{Facts, Kubelet, OPERATOR_EPOCH_MIN};
use berth_domain::id::{ClusterName, NodeName};
use berth_domain::row::Recovery;
use berth_domain::version::{ClusterVersion, V13};

impl Facts {
    /// Returns a Kubernetes cluster whose operator has not yet offered its copy of the claims and
    /// settings to this recovery. Before cluster version 13, the ledger cannot merge a copy.
    pub fn awaited_operator(
        &self,
        recovery: &Recovery,
        version: ClusterVersion,
    ) -> Option<ClusterName> {
        // The epoch is 0 while the reporter is away, and it may then be an operator. Other
        // reporters keep no copy.
        let is_operator = |epoch| epoch == 0 || epoch >= OPERATOR_EPOCH_MIN;
        self.clusters_with_source().into_iter().find(|cluster| {
            version >= V13
                && !recovery.offered_by.contains(cluster)
                && self
                    .last_version(cluster)
                    .is_some_and(|last| is_operator(last.epoch))
        })
    }

    /// Returns true if an overdue recovery may end without the reports of the `silent` nodes.
    ///
    /// Time alone is not enough. A silent node's newer pods may use any address that looks free, so
    /// Kubernetes must report those pods instead. The audit then withholds their addresses.
    pub fn may_end_recovery<'a>(
        &self,
        recovery: &Recovery,
        version: ClusterVersion,
        mut silent: impl Iterator<Item = &'a NodeName>,
    ) -> bool {
        self.awaited_operator(recovery, version).is_none()
            && silent.all(|node| self.covers_node(node))
    }

    /// Returns true if a fresh report from Kubernetes lists this node, or shows that it is gone.
    fn covers_node(&self, node: &NodeName) -> bool {
        let name = node.to_lowercase();
        self.clusters_with_source()
            .iter()
            .any(|cluster| self.kubelet(cluster, name.as_str(), |_| false) != Kubelet::Unknown)
    }
}
