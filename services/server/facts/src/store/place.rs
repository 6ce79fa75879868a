//! Reads a node's zone, pool, cloud instance and boot ID from its Kubernetes Node object.

use super::Facts;
use super::list::is_supported;
use berth_domain::id::{BootId, NodeIdentity, NodeName, NodePoolName, NodeUid, Zone};
use berth_proto::v1;
use std::net::{IpAddr, Ipv4Addr};

/// The label of a Node that names its zone.
pub const ZONE_LABEL: &str = "topology.kubernetes.io/zone";
/// The label of a Node that names the pool which it joins. You set it; Berth never does.
pub const POOL_LABEL: &str = "berth.io/pool";
/// The label of a Node that names its instance type. Without it, Berth asks the cloud.
pub const TYPE_LABEL: &str = "node.kubernetes.io/instance-type";

/// The Node labels that name the zone: the current label, and the one used before Kubernetes 1.17.
const ZONE_LABELS: [&str; 2] = [ZONE_LABEL, "failure-domain.beta.kubernetes.io/zone"];
/// The Node labels that name the instance type: the current label, and the one used before
/// Kubernetes 1.17.
const TYPE_LABELS: [&str; 2] = [TYPE_LABEL, "beta.kubernetes.io/instance-type"];

/// The fields of a Kubernetes Node object that are needed to register the node with Berth.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeRegistrationDetails {
    /// The zone in the Node's labels.
    pub zone: Option<Zone>,
    /// The name of the pool that the node should join. It comes from the Node's `berth.io/pool`
    /// label, or else is the default pool.
    pub pool: Option<String>,
    pub has_pool_label: bool,
    /// The Node's first IPv4 address, which is its internal address.
    pub address: Option<Ipv4Addr>,
    pub instance_type: Option<String>,
    pub instance: Option<NodeIdentity>,
    /// The node's current boot ID, as reported by its kubelet.
    pub boot: Option<BootId>,
    /// The UID of the Node object.
    pub uid: Option<NodeUid>,
}

// === impl Facts ===

impl Facts {
    /// Sets the pool for Nodes that have no `berth.io/pool` label.
    pub fn set_default_pool(&self, pool: Option<&NodePoolName>) {
        self.state().default_pool = pool.map(ToString::to_string);
    }

    /// Sets whether Nodes may join their pool even if their instance type has room for only a few
    /// pods.
    pub fn set_allow_few_pods(&self, is_allowed: bool) {
        self.state().allows_few_pods = is_allowed;
    }

    /// Returns true if Nodes may join their pool even if their instance type has room for only a
    /// few pods.
    pub fn allows_few_pods(&self) -> bool {
        self.state().allows_few_pods
    }

    /// Returns the registration details from the node's Node object. Searches all clusters whose
    /// reported state is usable.
    pub fn node_registration_details(&self, name: &NodeName) -> Option<NodeRegistrationDetails> {
        let now_ms = self.inner.clock.now_ms();
        let state = self.state();
        let mut lists = state
            .real_clusters()
            .map(|(_, known)| known)
            .filter_map(|known| known.usable(now_ms).ok().flatten());
        let node = lists.find_map(|list| list.nodes.get(name.as_str()));
        node.map(|node| NodeRegistrationDetails::from_node(node, state.default_pool.as_ref()))
    }

    /// Returns the internal and external addresses in the node's Node object.
    pub fn node_addresses(&self, name: &NodeName) -> Vec<IpAddr> {
        let now_ms = self.inner.clock.now_ms();
        let state = self.state();
        let mut lists = state
            .real_clusters()
            .map(|(_, known)| known)
            .filter_map(|known| known.usable(now_ms).ok().flatten());
        let node = lists.find_map(|list| list.nodes.get(name.as_str()));
        let addresses = node.into_iter().flat_map(|node| &node.addresses);
        addresses.filter_map(|text| text.parse().ok()).collect()
    }

    /// Searches all Node objects for addresses that pass `is_wanted`. Returns each such address
    /// with its node's name.
    pub fn find_node_addresses(
        &self,
        is_wanted: impl Fn(IpAddr) -> bool,
    ) -> Vec<(IpAddr, NodeName)> {
        let now_ms = self.inner.clock.now_ms();
        let state = self.state();
        let lists = state
            .real_clusters()
            .filter_map(|(_, known)| known.usable(now_ms).ok().flatten());
        let mut found = Vec::new();
        for node in lists.flat_map(|list| list.nodes.values()) {
            let addresses = node.addresses.iter().filter_map(|text| text.parse().ok());
            for address in addresses.filter(|address| is_wanted(*address)) {
                found.extend(NodeName::new(&node.name).map(|name| (address, name)));
            }
        }
        found
    }

    /// Returns the cloud instance IDs from the Node objects of all clusters.
    pub fn instances(&self) -> Vec<NodeIdentity> {
        let now_ms = self.inner.clock.now_ms();
        let state = self.state();
        let lists = state
            .real_clusters()
            .map(|(_, known)| known)
            .filter_map(|known| known.usable(now_ms).ok().flatten());
        let nodes = lists.flat_map(|list| list.nodes.values().filter(|node| is_supported(node)));
        nodes
            .filter_map(|node| instance(&node.provider_id))
            .collect()
    }
}

// === impl NodePlace ===

impl NodeRegistrationDetails {
    fn from_node(node: &v1::NodeFact, default_pool: Option<&String>) -> Self {
        let label = |keys: &[&str]| keys.iter().find_map(|key| node.labels.get(*key)).cloned();
        let is_set = |value: &String| !value.is_empty();
        let pool = label(&[POOL_LABEL]).filter(is_set);
        Self {
            zone: label(&ZONE_LABELS).and_then(|zone| Zone::new(&zone).ok()),
            has_pool_label: pool.is_some(),
            pool: pool.or_else(|| default_pool.cloned()),
            address: node.addresses.iter().find_map(|text| text.parse().ok()),
            instance_type: label(&TYPE_LABELS).filter(is_set),
            uid: NodeUid::new(&node.uid).ok(),
            instance: instance(&node.provider_id),
            boot: BootId::new(&node.boot_id)
                .ok()
                .filter(|boot| !boot.as_str().is_empty()),
        }
    }
}

/// Extracts the instance ID from a Node's provider ID. The instance ID is the last component, as in
/// "cn-hangzhou.i-bp1", "alicloud://cn-hangzhou.i-bp1" or "aws:///eu-west-1a/i-0ab".
fn instance(provider_id: &str) -> Option<NodeIdentity> {
    let last = provider_id.rsplit(['/', '.']).next();
    let last = last.filter(|last| !last.is_empty())?;
    NodeIdentity::new(last).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: an instance is known by its own id, however its cloud writes it; without one there is none.
    #[test]
    fn an_instance_has_its_own_id() {
        for said in [
            "cn-hangzhou.i-bp1",
            "alicloud://cn-hangzhou.i-bp1",
            "aws:///eu-west-1a/i-bp1",
        ] {
            let id = instance(said).map(|id| id.to_string());
            assert_eq!(id.as_deref(), Some("i-bp1"), "{said}");
        }
        assert_eq!((instance(""), instance("kind://")), (None, None));
    }
}
