//! The node's own settings, which hold whether or not it has pods.

use std::net::IpAddr;
use std::path::PathBuf;

use ipnet::IpNet;

/// From the agent's command line.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// Subnets of routed or overlay pods.
    pub pod_cidrs: Vec<IpNet>,
    /// The pod ranges of another plugin's network in the same cluster.
    pub beside_cidrs: Vec<IpNet>,
    /// The link to the other nodes, by name.
    pub uplink: Option<String>,
    /// The addresses by which Kubernetes knows the node, the primary one first.
    pub node_ips: Vec<IpAddr>,
    /// Without `uplink` and `node_ips`, the overlay uses the link that leads to these.
    pub servers: Vec<IpAddr>,
    /// The cluster IP of the Service `kubernetes`. The chart sets it, and takes `pod_cidrs` from values that the servers may refuse.
    pub api_service_ip: Option<IpAddr>,
    /// None = the node has no overlay.
    pub overlay: Option<OverlaySettings>,
    /// None = the node ignores NetworkPolicies.
    pub policy: Option<PolicyMode>,
    /// Where DataPath V2 pins its maps and links. None = the node does not use it.
    pub bpf_dir: Option<PathBuf>,
}

/// What the node does with a connection that no policy allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PolicyMode {
    /// It drops the packets, and records them.
    Enforce,
    /// It only records them.
    Audit,
}

/// How the node reaches other nodes' pods.
#[derive(Clone, Debug)]
pub struct OverlaySettings {
    /// Nodes on the same link are reached without the tunnel.
    pub direct_routes: bool,
    /// The same on all nodes.
    pub port: u16,
    /// The CNI networks whose subnets it carries, beside `pod_cidrs`.
    pub networks: Vec<String>,
}

impl Settings {
    pub(crate) fn enforces_policies(&self) -> bool {
        self.policy == Some(PolicyMode::Enforce)
    }

    /// Whether the overlay carries a subnet in which these CNI networks have pods.
    pub fn carries(&self, subnet: IpNet, networks: &[String]) -> bool {
        self.overlay.as_ref().is_some_and(|overlay| {
            networks.iter().any(|name| overlay.networks.contains(name))
                || self.pod_cidrs.iter().any(|cidr| overlap(*cidr, subnet))
        })
    }
}

pub(crate) fn overlap(one: IpNet, other: IpNet) -> bool {
    one.contains(&other) || other.contains(&one)
}
