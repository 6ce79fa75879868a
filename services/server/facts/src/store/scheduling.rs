//! Provides snapshots of one cluster's nodes and pods, from which the leader computes how many more
//! pods each node can serve.

use super::list::{NamedPod, is_supported};
use super::place::{POOL_LABEL, ZONE_LABEL};
use super::{FRESH_MS, Facts, PodFact};
use berth_domain::id::{ClusterName, NodeName};

/// The properties of a Kubernetes Node that are needed to compute which pods it can serve.
#[derive(Clone, Debug)]
pub struct SchedulingNode {
    pub name: NodeName,
    pub is_ready: bool,
    /// True if the node can run Berth's agent. Virtual and Windows nodes cannot.
    pub is_supported: bool,
    pub has_zone_label: bool,
    pub has_pool_label: bool,
    /// The Node's creation time according to the API server's clock, or 0 if unknown.
    pub created_wall_ms: u64,
}

impl Facts {
    /// Returns the cluster's nodes, sorted by name. Stale data is used too.
    pub fn scheduling_nodes(&self, cluster: &ClusterName) -> Vec<SchedulingNode> {
        let list = self.snapshot(cluster);
        let mut nodes: Vec<_> = list
            .iter()
            .flat_map(|list| list.nodes.iter())
            .filter_map(|(name, node)| {
                Some(SchedulingNode {
                    name: NodeName::parse_lenient(name).ok()?,
                    is_ready: node.ready,
                    is_supported: is_supported(node),
                    has_zone_label: node.labels.contains_key(ZONE_LABEL),
                    has_pool_label: node.labels.contains_key(POOL_LABEL),
                    created_wall_ms: node.created_wall_ms,
                })
            })
            .collect();
        nodes.sort_by(|left, right| left.name.cmp(&right.name));
        nodes
    }

    /// Returns the cluster's pods that need an address and for which `fits` returns true. Returns
    /// `None` unless the cluster's reporter is currently connected and reporting.
    pub fn current_pods(
        &self,
        cluster: &ClusterName,
        fits: impl Fn(&PodFact) -> bool,
    ) -> Option<Vec<NamedPod>> {
        if !self.is_complete(cluster, self.now_ms().saturating_sub(FRESH_MS)) {
            return None;
        }
        Some(self.snapshot(cluster)?.pods(fits).collect())
    }
}
