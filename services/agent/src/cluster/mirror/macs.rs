//! Tells whether a MAC address belongs to one of the cluster's nodes, or to some other host on the
//! link.
//!
//! Also remembers MACs that nodes no longer use, and which node previously had each address. A
//! switch may still have that old information cached.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use berth_datapath::{ClusterState, Mac, Peer};
use berth_proto::v1::{NodeEndpoint, PeerNode};

use super::Mirror;

/// The ID of a placeholder node in the state file, which holds the MAC addresses that nodes no
/// longer use. No real node has this ID.
pub const FORMER_NODES: u64 = 0;
/// The maximum number of former node MACs to remember. The oldest are dropped first.
const FORMER_MACS_MAX: usize = 256;
/// The maximum number of addresses whose previous node is remembered.
const FORMER_HOLDERS_MAX: usize = 4_096;
/// The maximum number of node addresses to probe, when we test whether an unknown host is one of
/// the cluster's nodes. Each address costs one probe frame.
const PROBED_ADDRESSES_MAX: usize = 128;

#[derive(Debug, Default)]
pub struct Former {
    /// The MACs of removed nodes and of replaced network cards, oldest first.
    macs: Vec<Mac>,
    /// For each static or announced address that has moved, the ID of the node that had it before.
    holders: BTreeMap<IpAddr, u64>,
}

impl Former {
    /// Remembers the MACs of nodes that were removed or updated. Call `prune` afterwards.
    pub fn add_nodes(&mut self, nodes: impl IntoIterator<Item = Peer>) {
        self.macs
            .extend(nodes.into_iter().flat_map(|node| node.macs));
    }

    pub fn add_holder(&mut self, address: IpAddr, node: u64) {
        if self.holders.len() >= FORMER_HOLDERS_MAX {
            self.holders.pop_first();
        }
        self.holders.insert(address, node);
    }

    /// Removes from the list of former MACs those that a current node still uses. If the list is
    /// still too long, drops its oldest entries.
    pub fn prune(&mut self, state: &ClusterState) {
        let mut gone = BTreeSet::from_iter(self.macs.iter().copied());
        for mac in state.nodes.values().flat_map(|node| &node.macs) {
            gone.remove(mac);
        }
        self.macs.retain(|mac| gone.remove(mac));
        self.macs
            .drain(..self.macs.len().saturating_sub(FORMER_MACS_MAX));
    }

    /// Encodes the former MACs as a placeholder node for the state file. The saved snapshot also
    /// lists this node as removed. So the placeholder never becomes part of the cluster's state.
    pub fn saved(&self) -> PeerNode {
        PeerNode {
            id: FORMER_NODES,
            name: String::new(),
            fenced: Vec::new(),
            endpoint: Some(NodeEndpoint {
                macs: self.macs.iter().map(Mac::to_string).collect(),
                ..NodeEndpoint::default()
            }),
        }
    }
}

impl Mirror {
    /// Returns true if the MAC belongs to a node of the cluster, or did in the past.
    pub fn is_node(&self, mac: Mac) -> bool {
        let mut nodes = self.state.nodes.values();
        nodes.any(|node| node.macs.contains(&mac)) || self.former.macs.contains(&mac)
    }

    /// Returns the MACs that a switch may still have cached for the address: those of its previous
    /// node, and those of removed nodes.
    pub fn stale_macs(&self, address: IpAddr) -> Vec<Mac> {
        let holder = self
            .former
            .holders
            .get(&address)
            .and_then(|id| self.state.nodes.get(id));
        let macs = holder.into_iter().flat_map(|node| &node.macs);
        macs.chain(&self.former.macs).copied().collect()
    }

    /// Returns true if we know the MAC addresses of every node that has reported its IP addresses.
    pub fn has_all_macs(&self) -> bool {
        let mut nodes = self.state.nodes.values();
        nodes.all(|node| node.addresses.is_empty() || !node.macs.is_empty())
    }

    /// Returns one address of each node, preferably in the same IP family as `like`. The node that
    /// previously had `like` comes first, then nodes whose MACs are unknown.
    pub fn node_addresses(&self, like: IpAddr) -> Vec<IpAddr> {
        let mut nodes = Vec::from_iter(self.state.nodes.iter());
        nodes.sort_by_key(|(id, node)| {
            (
                self.former.holders.get(&like) != Some(id),
                !node.macs.is_empty(),
            )
        });
        let addresses = nodes.into_iter().filter_map(|(_, node)| {
            node.addresses
                .iter()
                .min_by_key(|own| own.is_ipv4() != like.is_ipv4())
        });
        addresses.take(PROBED_ADDRESSES_MAX).copied().collect()
    }
}
