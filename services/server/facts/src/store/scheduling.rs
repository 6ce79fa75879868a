//! The nodes and pods of one cluster at one moment, to compute what the nodes can still serve.

use super::list::{NamedPod, is_supported};
use super::place::{POOL_LABEL, ZONE_LABEL};
use super::{FRESH_MS, Facts, PodFact};
use berth_domain::id::{ClusterName, NodeName};

/// What scheduling needs to know of a Node object.
#[derive(Clone, Debug)]
pub struct SchedulingNode {
    pub name: NodeName,
    pub is_ready: bool,
    /// The node can run an agent, unlike a virtual or Windows node.
    pub is_supported: bool,
    pub has_zone_label: bool,
    pub has_pool_label: bool,
}

impl Facts {
    /// The cluster's nodes by name, however old the facts are.
    pub fn scheduling_nodes(&self, cluster: &ClusterName) -> Vec<SchedulingNode> {
        let list = self.snapshot(cluster);
        let nodes = list
            .iter()
            .flat_map(|list| list.nodes.iter())
            .filter_map(|(name, node)| {
                Some(SchedulingNode {
                    name: NodeName::said(name).ok()?,
                    is_ready: node.ready,
                    is_supported: is_supported(node),
                    has_zone_label: node.labels.contains_key(ZONE_LABEL),
                    has_pool_label: node.labels.contains_key(POOL_LABEL),
                })
            });
        let mut nodes: Vec<_> = nodes.collect();
        nodes.sort_by(|one, other| one.name.cmp(&other.name));
        nodes
    }

    /// The cluster's pods that need an address and fit; none unless its source is reporting now.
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
