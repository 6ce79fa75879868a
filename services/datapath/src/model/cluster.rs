//! A node's view of its cluster: the nodes, the subnets, and which node has each pod address. This
//! module does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use berth_conventions::reason::Reason;
use ipnet::IpNet;

use crate::{Announce, GATEWAY_IPV4, Mac, Outside};

pub type NodeId = u64;

/// A node of the cluster, as the servers describe it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Peer {
    /// The name under which the node is registered in the ledger.
    pub name: String,
    /// The node's IP addresses. The first is its tunnel endpoint. The list is empty if the node's
    /// agent has not reported any.
    pub addresses: Vec<IpAddr>,
    /// The UDP port of the node's VXLAN tunnel, or 0 if the node has no overlay.
    pub vxlan_port: u16,
    /// A number that goes into the MAC address of the node's VXLAN device. It is set if another
    /// machine may have used the node's IP address before, so that the two get different MAC
    /// addresses. See [`Peer::tunnel_mac`].
    pub tunnel_epoch: Option<u64>,
    /// The networks that the node shares with other machines, as reported by
    /// [`crate::NodeNetworks::lans`].
    pub networks: Vec<IpNet>,
    /// The MAC addresses that the node uses on its LANs, as reported by
    /// [`crate::NodeNetworks::macs`].
    pub macs: Vec<Mac>,
    /// The static addresses that this node must no longer use. They were taken away from it, but
    /// their old pods may still be running there. The key is the generation number of the
    /// allocation.
    pub fenced: BTreeMap<u64, Vec<IpAddr>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Location {
    /// The node that has the address. The address is either assigned to a pod there, or
    /// pre-allocated for a future pod.
    pub node: NodeId,
    /// True if the address is static. It can then move to another node while its old sandbox still
    /// exists.
    pub is_static: bool,
    /// For a static address that is announced by BGP, a counter that increases each time the
    /// address is handed over to another pod. It is 0 for all other addresses.
    pub handover: u32,
}

/// The cluster's nodes, subnets and address locations. The overlay's routes are computed from this.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterState {
    pub own_name: String,
    /// All nodes of the cluster, including this one.
    pub nodes: BTreeMap<NodeId, Peer>,
    /// Maps each subnet to the names of the CNI networks that have pods in it.
    pub subnets: BTreeMap<IpNet, Vec<String>>,
    /// The settings for traffic with outside hosts, for each subnet that has any.
    pub outside: BTreeMap<IpNet, Outside>,
    locations: BTreeMap<IpAddr, Location>,
    /// An index of the static addresses in `locations`, so that they can be listed without scanning
    /// all locations.
    statics: BTreeSet<IpAddr>,
}

/// Describes which parts of the cluster state have changed, so that only those are applied to the
/// kernel again.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Changes {
    /// The addresses that were added, moved or removed.
    pub addresses: BTreeSet<IpAddr>,
    /// True if any of the changed addresses is static, or was static before.
    pub statics: bool,
    /// True if a node or a subnet has changed.
    pub topology: bool,
    pub everything: bool,
}

/// A problem that keeps the node from carrying its pods' traffic correctly.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Problem {
    /// The kind of problem, which determines its severity.
    pub reason: Reason,
    /// A message for the user that explains the cause and the remedy.
    pub message: String,
    /// The name of the other node, if the problem concerns one.
    pub peer: Option<String>,
}

impl Peer {
    /// Returns the MAC address of this node's VXLAN device.
    pub fn tunnel_mac(&self) -> Option<Mac> {
        Some(tunnel_mac(*self.addresses.first()?, self.tunnel_epoch))
    }
}

/// Derives the MAC address of a node's VXLAN device from the node's IP address, so that nodes do
/// not have to exchange MAC addresses.
///
/// If a new machine reuses the IP address of an old one, it gets a different `epoch`, and therefore
/// a different MAC address.
pub fn tunnel_mac(node: IpAddr, epoch: Option<u64>) -> Mac {
    let mut input = match node {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    };
    input.extend(epoch.into_iter().flat_map(u64::to_be_bytes));
    if let [a, b, c, d] = input[..] {
        return Mac([0x02, 98, a, b, c, d]);
    }
    let [a, b, c, d, e, ..] = *blake3::hash(&input).as_bytes();
    Mac([0x06, a, b, c, d, e])
}

impl ClusterState {
    /// Creates an empty state, for use before the first update arrives.
    pub fn new(own_name: String) -> Self {
        Self {
            own_name,
            ..Self::default()
        }
    }

    /// Sets the location of an address, or removes the address if `location` is `None`. Returns its
    /// previous location.
    pub fn set_location(
        &mut self,
        address: IpAddr,
        location: Option<Location>,
    ) -> Option<Location> {
        if location.is_some_and(|location| location.is_static) {
            self.statics.insert(address)
        } else {
            self.statics.remove(&address)
        };
        match location {
            Some(location) => self.locations.insert(address, location),
            None => self.locations.remove(&address),
        }
    }

    /// Shifts all node IDs into a range that the servers never use. Call this when the state came
    /// from a different cluster than the next update, so that the old nodes cannot be confused with
    /// new nodes that have the same IDs.
    pub fn renumber(&mut self) {
        let far = |node: NodeId| node.wrapping_add(1 << 48);
        let nodes = std::mem::take(&mut self.nodes).into_iter();
        self.nodes = nodes.map(|(node, peer)| (far(node), peer)).collect();
        self.locations
            .values_mut()
            .for_each(|at| at.node = far(at.node));
    }

    /// Returns the location of `address`, or `None` if it is not on any node.
    pub fn location(&self, address: IpAddr) -> Option<Location> {
        self.locations.get(&address).copied()
    }

    /// Returns all addresses with their locations, sorted by address.
    pub fn locations(&self) -> impl ExactSizeIterator<Item = (IpAddr, Location)> {
        let all = self.locations.iter();
        all.map(|(address, location)| (*address, *location))
    }

    /// Returns the nodes that have at least one pod address in `subnet`.
    pub fn nodes_with_addresses_in(&self, subnet: IpNet) -> BTreeSet<NodeId> {
        let inside = self.locations.range(subnet.network()..=subnet.broadcast());
        inside.map(|(_, location)| location.node).collect()
    }

    /// Returns whether `address` is on this node, or `None` if it is not on any node.
    pub fn is_local(&self, address: IpAddr) -> Option<bool> {
        Some(self.node_of(address)?.name == self.own_name)
    }

    /// Returns the addresses in `subnet` that are located on some node.
    pub(crate) fn addresses_in(&self, subnet: IpNet) -> impl Iterator<Item = IpAddr> {
        let inside = self.locations.range(subnet.network()..=subnet.broadcast());
        inside.map(|(address, _)| *address)
    }

    pub fn node_addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.nodes
            .values()
            .flat_map(|peer| &peer.addresses)
            .copied()
    }

    pub(crate) fn announce(&self, subnet: IpNet) -> Announce {
        self.outside
            .get(&subnet)
            .map_or(Announce::None, |outside| outside.announce)
    }

    pub(crate) fn statics(&self) -> impl Iterator<Item = (IpAddr, &Peer)> {
        let all = self.statics.iter();
        all.filter_map(|address| Some((*address, self.node_of(*address)?)))
    }

    /// Returns this node's own entry, which describes it as the other nodes see it.
    pub fn own(&self) -> Option<&Peer> {
        self.nodes.values().find(|peer| peer.name == self.own_name)
    }

    /// Returns the other nodes that have fenced addresses. These are addresses that were taken away
    /// from a node, so its packets from them must be dropped.
    pub fn fenced_peers(&self) -> impl Iterator<Item = (NodeId, &Peer)> {
        let peers = self.nodes.iter().map(|(id, peer)| (*id, peer));
        peers.filter(|(_, peer)| !peer.fenced.is_empty() && peer.name != self.own_name)
    }

    /// Returns the source addresses that must be dropped in tunnel packets from `peer`, a node from
    /// which static addresses were taken away.
    ///
    /// The result includes those static addresses. It also includes the node's own addresses,
    /// because kube-proxy may masquerade an old pod's packets behind them.
    ///
    /// Two machines with the same IP address have the same tunnel MAC if the ledger stores no
    /// tunnel epoch for them. The packets of such a replacement look like those of `peer`, so the
    /// addresses that it uses are left out.
    pub fn fenced_sources(&self, peer: &Peer) -> Vec<IpAddr> {
        let is_replacement =
            |other: &Peer| other.name != peer.name && other.tunnel_mac() == peer.tunnel_mac();
        let mut sources = Vec::from_iter(peer.fenced.values().flatten().copied());
        if self.nodes.values().any(is_replacement) {
            let is_in_use = |address: &IpAddr| self.node_of(*address).is_some_and(is_replacement);
            sources.retain(|address| !is_in_use(address));
        } else {
            sources.extend(&peer.addresses);
            sources.push(GATEWAY_IPV4.into());
        }
        sources
    }

    fn node_of(&self, address: IpAddr) -> Option<&Peer> {
        self.nodes.get(&self.location(address)?.node)
    }
}

impl Problem {
    /// Creates a problem that concerns only this node.
    pub fn new(reason: Reason, message: String) -> Self {
        Self {
            reason,
            message,
            peer: None,
        }
    }
}
