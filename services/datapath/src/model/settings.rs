//! The node-wide settings of the data path, which apply whether or not the node has pods.

use std::net::IpAddr;
use std::path::PathBuf;

use ipnet::IpNet;

/// The data path's settings, taken from the agent's command line.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// The subnets of pods in routed or overlay mode.
    pub pod_cidrs: Vec<IpNet>,
    /// The pod ranges of another CNI plugin that runs in the same cluster.
    pub beside_cidrs: Vec<IpNet>,
    /// The name of the interface that connects this node to the other nodes.
    pub uplink: Option<String>,
    /// The node's addresses as Kubernetes knows them, with the primary address first.
    pub node_ips: Vec<IpAddr>,
    /// The addresses of Berth's servers. If neither `uplink` nor `node_ips` is set, the overlay
    /// uses the interface that leads to them.
    pub servers: Vec<IpAddr>,
    /// The cluster IP of the `kubernetes` Service.
    ///
    /// The Helm chart sets this value. So its presence also shows that `pod_cidrs` comes from Helm
    /// values, and that the servers may still reject those subnets.
    pub api_service_ip: Option<IpAddr>,
    /// The overlay's settings, or `None` if the node has no overlay.
    pub overlay: Option<OverlaySettings>,
    /// How the node applies NetworkPolicies, or `None` if it ignores them.
    pub policy: Option<PolicyMode>,
    /// The directory in which the eBPF fast path (DataPath V2) pins its maps and programs, or
    /// `None` if the node does not use the fast path.
    pub bpf_dir: Option<PathBuf>,
}

/// What the node does with a connection that no NetworkPolicy allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PolicyMode {
    /// The node drops the connection's packets and records them.
    Enforce,
    /// The node records the connection's packets, but lets them pass.
    Audit,
}

/// The settings of the overlay network, through which the node reaches pods on other nodes.
#[derive(Clone, Debug)]
pub struct OverlaySettings {
    /// True if nodes on the same layer 2 network are reached directly, without the tunnel.
    pub direct_routes: bool,
    /// The UDP port of the VXLAN tunnel. It must be the same on all nodes.
    pub port: u16,
    /// The CNI networks whose subnets the overlay carries, in addition to `pod_cidrs`.
    pub networks: Vec<String>,
}

impl Settings {
    pub(crate) fn enforces_policies(&self) -> bool {
        self.policy == Some(PolicyMode::Enforce)
    }

    /// Returns true if the overlay carries `subnet`. `networks` lists the CNI networks that have
    /// pods in that subnet.
    pub fn carries(&self, subnet: IpNet, networks: &[String]) -> bool {
        self.overlay.as_ref().is_some_and(|overlay| {
            networks.iter().any(|name| overlay.networks.contains(name))
                || self.pod_cidrs.iter().any(|cidr| overlap(*cidr, subnet))
        })
    }
}

pub(crate) fn overlap(first: IpNet, second: IpNet) -> bool {
    first.contains(&second) || second.contains(&first)
}
