//! Lists the Kubernetes nodes that can run Berth, which excludes virtual and Windows nodes.

use std::net::IpAddr;

use serde_json::Value;

use berthctl_common::error::Error;
use berthctl_common::kubernetes::json::{address, condition, items, name, text};
use berthctl_common::kubernetes::kubectl::Kubectl;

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
        let found = kubectl.json(&["get", "nodes", &selector])?;
        Ok(items(&found["items"]).map(Self::from_json).collect())
    }

    fn from_json(node: &Value) -> Self {
        let labels = &node["metadata"]["labels"];
        let status = &node["status"];
        let internal = items(&status["addresses"])
            .filter(|address_entry| address_entry["type"] == "InternalIP");
        Self {
            name: name(node).to_owned(),
            addresses: internal
                .filter_map(|address_entry| address(&address_entry["address"]))
                .collect(),
            zone: text(&labels[ZONE_LABEL]).to_owned(),
            hostname: text(&labels[HOSTNAME_LABEL]).to_owned(),
            is_ready: condition(node, "Ready") == "True",
            is_reachable: matches!(condition(node, "Ready"), "True" | "False"),
            is_cordoned: node["spec"]["unschedulable"] == true,
            is_control_plane: !labels[CONTROL_PLANE_LABEL].is_null(),
            is_tainted: items(&node["spec"]["taints"]).next().is_some(),
        }
    }
}
