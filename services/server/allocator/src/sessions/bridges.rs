//! Tracks which networks use a bridge as their pods' gateway, as the CNI plugin reports with each
//! ADD. This is used only for warnings.

use berth_domain::id::{AttachmentKey, ClusterName, NetworkName};
use std::collections::BTreeMap;

/// The maximum number of networks that are tracked. Real clusters have only a few, and the limit
/// keeps made-up names from using up memory.
const NETWORKS_MAX: usize = 1_024;

#[derive(Debug, Default)]
pub(super) struct Bridges(BTreeMap<(ClusterName, NetworkName), bool>);

// === impl Bridges ===

impl Bridges {
    pub fn note(&mut self, key: &AttachmentKey, is_gateway: bool) {
        let network = (key.cluster.clone(), key.network.clone());
        if self.0.len() < NETWORKS_MAX || self.0.contains_key(&network) {
            self.0.insert(network, is_gateway);
        }
    }

    /// Returns whether the network's bridge is its pods' gateway, or `None` if no ADD has reported
    /// that.
    pub(crate) fn is_gateway(&self, cluster: &str, network: &str) -> Option<bool> {
        let mut known = self.0.iter();
        let found =
            known.find(|((of, name), _)| of.as_str() == cluster && name.as_str() == network);
        found.map(|(_, is_gateway)| *is_gateway)
    }
}
