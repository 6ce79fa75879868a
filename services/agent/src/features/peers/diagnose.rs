//! Decides which other nodes to probe, and turns unanswered probes and mismatched settings into
//! problems. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use berth_conventions::reason::Reason;
use berth_datapath::{
    ClusterState, DEVICE, GATEWAY_IPV4, NodeId, Path, Peer, Problem, Settings, Uplink,
};
use ipnet::IpNet;

use super::probes::{Outcome, Probes, Target};

/// A snapshot of the other nodes and the paths to them, taken before a round of probes.
pub struct PeerSnapshot<'a> {
    settings: &'a Settings,
    uplink: &'a Uplink,
    /// The other nodes that should be reachable from this one. A node is included if the overlay
    /// has a path to it, or if it has a pod in one of the subnets in `holders`.
    peers: BTreeMap<NodeId, Peer>,
    /// Maps each pod subnet to the nodes that have addresses in it.
    holders: BTreeMap<IpNet, BTreeSet<NodeId>>,
    /// How the overlay reaches each node, directly or through the tunnel. `None` if there is no
    /// overlay.
    paths: Option<BTreeMap<NodeId, Path>>,
}

impl<'a> PeerSnapshot<'a> {
    pub fn new(
        state: &ClusterState,
        settings: &'a Settings,
        uplink: &'a Uplink,
        paths: Option<BTreeMap<NodeId, Path>>,
        subnets: Vec<IpNet>,
    ) -> Self {
        let holders: BTreeMap<_, _> = subnets
            .into_iter()
            .map(|subnet| (subnet, state.nodes_with_addresses_in(subnet)))
            .collect();
        let mut peers = state.nodes.clone();
        peers.retain(|node, peer| {
            let has_path = paths.as_ref().is_some_and(|paths| paths.contains_key(node));
            let matters = has_path || holders.values().any(|nodes| nodes.contains(node));
            matters && peer.name != state.own_name && !peer.addresses.is_empty()
        });
        Self {
            settings,
            uplink,
            peers,
            holders,
            paths,
        }
    }

    /// Creates a snapshot for exactly the given nodes, without any subnets.
    pub fn for_peers(
        peers: BTreeMap<NodeId, Peer>,
        settings: &'a Settings,
        uplink: &'a Uplink,
        paths: Option<BTreeMap<NodeId, Path>>,
    ) -> Self {
        Self {
            settings,
            uplink,
            peers,
            holders: BTreeMap::new(),
            paths,
        }
    }

    fn path(&self, node: NodeId) -> Option<Path> {
        let paths = self.paths.as_ref();
        paths.map_or(Some(Path::Direct), |paths| paths.get(&node).copied())
    }

    pub fn targets(&self) -> BTreeMap<NodeId, Target> {
        let target = |node: NodeId, peer: &Peer| match self.path(node)? {
            Path::Tunnel(mac) => Some(Target {
                interface: DEVICE.to_owned(),
                source: Ipv4Addr::UNSPECIFIED,
                address: GATEWAY_IPV4,
                mac: Some(mac.0),
            }),
            Path::Direct => Some(Target {
                interface: self.uplink.name().to_owned(),
                source: ipv4(&self.uplink.addresses)?,
                address: ipv4(&peer.addresses)?,
                mac: None,
            }),
        };
        let peers = self.peers.iter();
        peers
            .filter_map(|(node, peer)| Some((*node, target(*node, peer)?)))
            .collect()
    }

    /// Returns true if the node seems to be behind a router: its address is outside the uplink's
    /// networks, and it has not answered an ARP probe on the uplink.
    fn is_behind_router(&self, node: NodeId, probes: &Probes) -> bool {
        let is_near = |peer: &Peer| peer.addresses.iter().any(|ip| self.uplink.is_on_link(*ip));
        self.peers.get(&node).is_some_and(|peer| !is_near(peer))
            && probes.last(node).is_none_or(|last| last == Outcome::Silent)
    }

    /// Returns the routed subnets that can be reached only through a router, because all of their
    /// nodes are behind one (for example, in another zone).
    ///
    /// `own` lists the subnets of this node's pods, which are never returned. `shared` lists the
    /// subnets that also contain hosts other than pods.
    pub fn off_link(
        &self,
        probes: &Probes,
        own: &BTreeSet<IpNet>,
        shared: &BTreeSet<IpNet>,
    ) -> BTreeSet<IpNet> {
        let is_far = |subnet: &IpNet, nodes: &BTreeSet<NodeId>| {
            // For a subnet named in `--pod-cidr`, assume that it is on the link until a probe shows
            // otherwise. For other subnets, do not wait for a probe. Wrongly treating one of those
            // as on the link could cut this node off from hosts on a LAN.
            let needs_no_probe = shared.contains(subnet)
                || !nodes.is_empty() && !self.settings.pod_cidrs.contains(subnet);
            nodes
                .iter()
                .all(|node| self.is_behind_router(*node, probes))
                && (needs_no_probe || nodes.iter().any(|node| probes.last(*node).is_some()))
        };
        let routed = self.holders.iter().filter(|_| self.paths.is_none());
        let far = routed.filter(|(subnet, nodes)| !own.contains(subnet) && is_far(subnet, nodes));
        far.map(|(subnet, _)| *subnet).collect()
    }

    pub fn problems(&self, probes: &Probes, off_link: &BTreeSet<IpNet>) -> Vec<Problem> {
        let is_routed_away = |node: &NodeId| {
            let mut subnets = self.holders.iter();
            !off_link.is_empty()
                && subnets.all(|(subnet, nodes)| off_link.contains(subnet) || !nodes.contains(node))
        };
        let peers = self.peers.iter().filter(|(node, _)| !is_routed_away(node));
        let found = peers.filter_map(|(node, peer)| {
            let found = self.settings_problem(*node, peer);
            let (reason, message) = found.or_else(|| self.probe_problem(*node, peer, probes))?;
            let peer = Some(peer.name.clone());
            Some(Problem {
                reason,
                message,
                peer,
            })
        });
        found.collect()
    }

    fn settings_problem(&self, node: NodeId, peer: &Peer) -> Option<(Reason, String)> {
        let name = &peer.name;
        let uplink = self.uplink.name();
        let own = &self.uplink.addresses;
        if let Some(same) = peer.addresses.iter().find(|ip| own.contains(ip)) {
            return Some((
                Reason::WrongUplink,
                format!(
                    "this node and node {name} both have the address {same}, so {uplink} cannot be the uplink between them. Give each \
                     kubelet its own --node-ip, or set the right interface with the agents' --uplink (Helm value network.plugin.uplink)"
                ),
            ));
        }
        let port = self
            .settings
            .overlay
            .as_ref()
            .filter(|_| self.path(node).is_none())?
            .port;
        let is_ipv6 = |addresses: &[IpAddr]| addresses.first().map(IpAddr::is_ipv6);
        Some(if peer.vxlan_port != port {
            (
                Reason::OverlayMismatch,
                format!(
                    "pods on node {name} are unreachable, because it has no overlay on UDP port {port}; run all agents with the same \
                     --overlay and --vxlan-port (Helm values network.mode and network.vxlanPort)"
                ),
            )
        } else if is_ipv6(&peer.addresses) != is_ipv6(own) {
            (
                Reason::OverlayMismatch,
                format!(
                    "cannot create a tunnel to node {name}: its primary address and this node's are of different IP families; list the same \
                     family first in every kubelet's --node-ip"
                ),
            )
        } else if self.settings.overlay.as_ref()?.direct_routes {
            (
                Reason::KernelSupport,
                format!(
                    "node {name} is on another layer 2 network, and this node has no VXLAN device to reach it; run `modprobe vxlan` on this node"
                ),
            )
        } else {
            return None;
        })
    }

    /// Returns the problem that the probes of a node show, if any. A failure counts only if it
    /// occurs twice in a row, because a new node may not have routes to this one yet.
    fn probe_problem(
        &self,
        node: NodeId,
        peer: &Peer,
        probes: &Probes,
    ) -> Option<(Reason, String)> {
        let (outcome, _) = probes
            .outcomes
            .get(&node)
            .filter(|(_, is_repeated)| *is_repeated)?;
        let name = &peer.name;
        let address = peer.addresses.first()?;
        let uplink = self.uplink.name();
        let port = peer.vxlan_port;
        Some(match (outcome, self.path(node)?) {
            (Outcome::Answered, _) => return None,
            (Outcome::TooLarge(mtu), _) => (
                Reason::MtuTooLarge,
                format!(
                    "small packets reach node {name} ({address}), but packets as large as the pods' MTU {mtu} are lost. Correct the MTU \
                     of {uplink}, or lower mtu in the CNI configuration (Helm value network.mtu); then re-create the pods"
                ),
            ),
            (Outcome::Silent, Path::Tunnel(_)) => (
                Reason::PeerUnreachable,
                format!(
                    "node {name} ({address}) does not answer through the VXLAN tunnel. Allow UDP port {port} between the nodes in both \
                     directions, in their firewalls and security groups, or choose an open port (Helm value network.vxlanPort)"
                ),
            ),
            (Outcome::Silent, Path::Direct) => (
                Reason::PeerUnreachable,
                format!(
                    "node {name} ({address}) does not answer ARP on the uplink {uplink}, but direct routing needs all nodes on the same \
                     link (layer 2). Set the right interface with the agents' --uplink (Helm value network.plugin.uplink), or use the \
                     overlay (network.mode=overlay)"
                ),
            ),
        })
    }
}

fn ipv4(addresses: &[IpAddr]) -> Option<Ipv4Addr> {
    addresses.iter().find_map(|address| match address {
        IpAddr::V4(address) => Some(*address),
        IpAddr::V6(_) => None,
    })
}
