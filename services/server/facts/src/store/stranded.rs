//! Finds the pods whose status is no longer updated, because their node is unreachable or deleted.

use super::Facts;
use super::list::NamedPod;
use berth_domain::id::ClusterName;
use std::collections::HashMap;
use std::sync::Arc;

impl Facts {
    /// Returns the pods that need an address and are on unreachable or deleted Nodes, in no
    /// particular order. Returns none unless the cluster's reported state is up to date.
    pub fn stranded_pods(&self, cluster: &ClusterName) -> Vec<NamedPod> {
        let is_current = self.current_age_ms(cluster).is_some();
        let state = self.state();
        let known = state.clusters.get(cluster).filter(|_| is_current);
        let Some(list) = known.and_then(|known| known.current.as_ref()) else {
            return Vec::new();
        };
        let is_unreachable = |name: &str| match list.nodes.get(name) {
            Some(node) => !node.ready && !node.reports_not_ready,
            None => list.gone_nodes.contains(name),
        };
        let unreachable = list
            .scheduled
            .iter()
            .filter(|(node, _)| is_unreachable(node));
        let keys = unreachable.flat_map(|(_, pods)| pods);
        // All pods of a namespace share one copy of its labels. When a whole zone is unreachable,
        // a copy for each pod would take as much memory as the pods' own rows.
        let mut labels = HashMap::new();
        keys.filter_map(|key| list.pods.get_key_value(key))
            .map(|((namespace, name), fact)| {
                let namespace_labels = labels
                    .entry(namespace)
                    .or_insert_with(|| Arc::new(list.namespace(namespace)));
                NamedPod {
                    cluster: cluster.clone(),
                    namespace: namespace.clone(),
                    name: name.clone(),
                    fact: Arc::clone(fact),
                    namespace_labels: Arc::clone(namespace_labels),
                }
            })
            .collect()
    }
}
