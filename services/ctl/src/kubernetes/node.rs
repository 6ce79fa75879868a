//! Lists the Kubernetes nodes that can run Berth, which excludes virtual and Windows nodes.

use std::net::IpAddr;

use k8s_openapi::api::core::v1;

use super::List;
use berthctl_common::error::Error;
use berthctl_common::kubernetes::kubectl::Kubectl;
use berthctl_common::kubernetes::states::{ConditionStatus, ConditionType};
use berthctl_common::variant;

pub const HOSTNAME_LABEL: &str = "kubernetes.io/hostname";
const ZONE_LABEL: &str = "topology.kubernetes.io/zone";
const CONTROL_PLANE_LABEL: &str = "node-role.kubernetes.io/control-plane";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Node {
    pub name: String,
    /// The node's internal IP addresses.
    pub addresses: Vec<IpAddr>,
    pub zone: String,
    pub hostname: String,
    pub is_ready: bool,
    /// True if the node's kubelet is reporting to Kubernetes. Host-network pods can then run there
    /// even if the node is not Ready.
    pub is_reachable: bool,
    pub is_cordoned: bool,
    pub is_control_plane: bool,
    /// True if the node has any taint. This includes cordoned nodes.
    pub is_tainted: bool,
}

impl Node {
    pub fn list(kubectl: &Kubectl) -> Result<Vec<Self>, Error> {
        let selector = format!(
            "--selector={}",
            berth_conventions::nodes::supported_selector()
        );
        let found: List<v1::Node> = kubectl.read(&["get", "nodes", &selector])?;
        Ok(found.items.into_iter().map(Self::from).collect())
    }
}

fn readiness(node: &v1::Node) -> Option<ConditionStatus> {
    let mut conditions = node.status.as_ref()?.conditions.iter().flatten();
    let ready = conditions.find(|found| variant(&found.type_) == Some(ConditionType::Ready))?;
    variant(&ready.status)
}

/// Returns true if the node's kubelet reports to Kubernetes. Pods on the host's network can then
/// run there, even if the node is not Ready.
pub fn is_reachable(node: &v1::Node) -> bool {
    readiness(node).is_some_and(|status| status != ConditionStatus::Unknown)
}

impl From<v1::Node> for Node {
    fn from(node: v1::Node) -> Self {
        let is_ready = readiness(&node) == Some(ConditionStatus::True);
        let is_reachable = is_reachable(&node);
        let labels = node.metadata.labels.unwrap_or_default();
        let spec = node.spec.unwrap_or_default();
        let status = node.status.unwrap_or_default();
        let addresses = status.addresses.iter().flatten();
        let internal = addresses.filter(|entry| entry.type_ == "InternalIP");
        Self {
            name: node.metadata.name.unwrap_or_default(),
            addresses: Vec::from_iter(internal.filter_map(|entry| entry.address.parse().ok())),
            zone: labels.get(ZONE_LABEL).cloned().unwrap_or_default(),
            hostname: labels.get(HOSTNAME_LABEL).cloned().unwrap_or_default(),
            is_ready,
            is_reachable,
            is_cordoned: spec.unschedulable == Some(true),
            is_control_plane: labels.contains_key(CONTROL_PLANE_LABEL),
            is_tainted: spec.taints.is_some_and(|taints| !taints.is_empty()),
        }
    }
}
