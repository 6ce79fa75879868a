//! What a node knows about its cluster: the other nodes, the subnets, and where each address is. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use berth_conventions::reason::Reason;
use ipnet::IpNet;

use crate::{Announce, GATEWAY_IPV4, Mac, Outside};

pub type NodeId = u64;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Peer {
    /// The name under which the node is registered in the ledger.
    pub name: String,
    /// Tunnels use the first. Empty = its agent has not reported any.
    pub addresses: Vec<IpAddr>,
    /// 0 = it has no overlay.
    pub vxlan_port: u16,
    /// Set if another machine may have had its address. See [`Peer::tunnel_mac`].
    pub tunnel_epoch: Option<u64>,
    /// See [`crate::NodeNetworks::lans`].
    pub networks: Vec<IpNet>,
    /// See [`crate::NodeNetworks::macs`]. Empty = its agent or the servers are too old.
    pub macs: Vec<Mac>,
    /// The static addresses that it has lost although their pods may still run there, by the generation of their binds.
    pub fenced: BTreeMap<u64, Vec<IpAddr>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Location {
    /// The node that has bound it, or keeps it warm.
    pub node: NodeId,
    /// It can move while its old sandbox still exists.
    pub is_static: bool,
    /// Grows with each hand-over of a static address that BGP announces. Otherwise 0.
    pub handover: u32,
}

/// The input of the overlay's plan.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterState {
    pub own_name: String,
    /// Every node of the cluster, this one included.
    pub nodes: BTreeMap<NodeId, Peer>,
    /// Each with the CNI networks that have pods in it.
    pub subnets: BTreeMap<IpNet, Vec<String>>,
    /// Of the subnets that have such settings.
    pub outside: BTreeMap<IpNet, Outside>,
    locations: BTreeMap<IpAddr, Location>,
    /// So that a change does not have to search all locations.
    statics: BTreeSet<IpAddr>,
}

/// What has to be planned again.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Changes {
    /// These came, moved or went.
    pub addresses: BTreeSet<IpAddr>,
    /// One of them is or was static.
    pub statics: bool,
    /// A node or a subnet changed.
    pub topology: bool,
    pub everything: bool,
}

/// Something that keeps the node from carrying its pods' packets.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Problem {
    /// The kind of problem, which decides its severity.
    pub reason: Reason,
    /// The cause, and what to do.
    pub message: String,
    /// The other node's name, if it concerns one.
    pub peer: Option<String>,
}

impl Peer {
    /// The MAC of its VXLAN device.
    pub fn tunnel_mac(&self) -> Option<Mac> {
        Some(tunnel_mac(*self.addresses.first()?, self.tunnel_epoch))
    }
}

/// The MAC follows from the node's address, so nodes need not exchange it. An epoch tells the heir of an address from the old machine.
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
    /// A state without nodes or pods, before the first update.
    pub fn new(own_name: String) -> Self {
        Self {
            own_name,
            ..Self::default()
        }
    }

    /// Moves an address, or removes it. Returns where it was.
    pub fn locate(&mut self, address: IpAddr, location: Option<Location>) -> Option<Location> {
        match location.is_some_and(|location| location.is_static) {
            true => self.statics.insert(address),
            false => self.statics.remove(&address),
        };
        match location {
            Some(location) => self.locations.insert(address, location),
            None => self.locations.remove(&address),
        }
    }

    /// Gives all nodes ids that no ledger has, so that what is kept of one cluster does not mix with another's.
    pub fn renumber(&mut self) {
        let far = |node: NodeId| node.wrapping_add(1 << 48);
        let nodes = std::mem::take(&mut self.nodes).into_iter();
        self.nodes = nodes.map(|(node, peer)| (far(node), peer)).collect();
        self.locations
            .values_mut()
            .for_each(|at| at.node = far(at.node));
    }

    /// None = it is on no node.
    pub fn location(&self, address: IpAddr) -> Option<Location> {
        self.locations.get(&address).copied()
    }

    /// In the order of the addresses.
    pub fn locations(&self) -> impl ExactSizeIterator<Item = (IpAddr, Location)> {
        let all = self.locations.iter();
        all.map(|(address, location)| (*address, *location))
    }

    /// The nodes that have an address of this subnet.
    pub fn holders(&self, subnet: IpNet) -> BTreeSet<NodeId> {
        let inside = self.locations.range(subnet.network()..=subnet.broadcast());
        inside.map(|(_, location)| location.node).collect()
    }

    /// Whether the address is on this node; none = it is on no node.
    pub fn is_local(&self, address: IpAddr) -> Option<bool> {
        Some(self.holder(address)?.name == self.own_name)
    }

    /// Those that are on a node.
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
            .map_or(Announce::None, |it| it.announce)
    }

    pub(crate) fn statics(&self) -> impl Iterator<Item = (IpAddr, &Peer)> {
        let all = self.statics.iter();
        all.filter_map(|address| Some((*address, self.holder(*address)?)))
    }

    /// This node, as the others know it.
    pub fn own(&self) -> Option<&Peer> {
        self.nodes.values().find(|peer| peer.name == self.own_name)
    }

    /// The other nodes with fenced addresses.
    pub fn fenced_peers(&self) -> impl Iterator<Item = (NodeId, &Peer)> {
        let peers = self.nodes.iter().map(|(id, peer)| (*id, peer));
        peers.filter(|(_, peer)| !peer.fenced.is_empty() && peer.name != self.own_name)
    }

    /// The sources to drop in a fenced node's tunnel packets. Among them are its devices' addresses, behind which kube-proxy may hide
    /// the old pod. Before cluster version 11, a replacement with the node's address has its MAC too, so that one's sources are left out.
    pub fn fenced_sources(&self, peer: &Peer) -> Vec<IpAddr> {
        let is_replacement =
            |other: &Peer| other.name != peer.name && other.tunnel_mac() == peer.tunnel_mac();
        let mut sources = Vec::from_iter(peer.fenced.values().flatten().copied());
        if self.nodes.values().any(is_replacement) {
            let is_in_use = |address: &IpAddr| self.holder(*address).is_some_and(is_replacement);
            sources.retain(|address| !is_in_use(address));
        } else {
            sources.extend(&peer.addresses);
            sources.push(GATEWAY_IPV4.into());
        }
        sources
    }

    fn holder(&self, address: IpAddr) -> Option<&Peer> {
        self.nodes.get(&self.location(address)?.node)
    }
}

impl Problem {
    /// One of this node alone.
    pub fn new(reason: Reason, message: String) -> Self {
        Self {
            reason,
            message,
            peer: None,
        }
    }
}
