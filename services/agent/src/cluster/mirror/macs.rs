//! Tells the cluster's nodes from other hosts on a link, and remembers what a switch may still know of them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use berth_datapath::{ClusterState, Mac, Peer};
use berth_proto::v1::{NodeEndpoint, PeerNode};

use super::Mirror;

/// No node has this id.
pub const FORMER_NODES: u64 = 0;
const FORMER_MACS_MAX: usize = 256;
const FORMER_HOLDERS_MAX: usize = 4_096;
/// Each costs a frame when a host is asked.
const ASKED_MAX: usize = 128;

#[derive(Debug, Default)]
pub struct Former {
    /// Of removed nodes and replaced cards, the oldest first.
    macs: Vec<Mac>,
    /// The node that last had each static or announced address.
    holders: BTreeMap<IpAddr, u64>,
}

impl Former {
    /// For nodes that were removed or replaced. Call `prune` afterwards.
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

    /// Forgets the MACs that a node still has, and the oldest.
    pub fn prune(&mut self, state: &ClusterState) {
        let mut gone = BTreeSet::from_iter(self.macs.iter().copied());
        for mac in state.nodes.values().flat_map(|node| &node.macs) {
            gone.remove(mac);
        }
        self.macs.retain(|mac| gone.remove(mac));
        self.macs
            .drain(..self.macs.len().saturating_sub(FORMER_MACS_MAX));
    }

    /// The file has the MACs as a node that the same snapshot removes, which older agents can read too.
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
    /// Whether a node has or had this MAC.
    pub fn is_node(&self, mac: Mac) -> bool {
        let mut nodes = self.state.nodes.values();
        nodes.any(|node| node.macs.contains(&mac)) || self.former.macs.contains(&mac)
    }

    /// The MACs that a switch may still have for the address: its last node's, and those of nodes that are gone.
    pub fn stale_macs(&self, address: IpAddr) -> Vec<Mac> {
        let holder = self.former.holders.get(&address);
        let holder = holder.and_then(|id| self.state.nodes.get(id));
        let macs = holder.into_iter().flat_map(|node| &node.macs);
        macs.chain(&self.former.macs).copied().collect()
    }

    /// False while an agent or the servers are too old to pass them on.
    pub fn has_all_macs(&self) -> bool {
        let mut nodes = self.state.nodes.values();
        nodes.all(|node| node.addresses.is_empty() || !node.macs.is_empty())
    }

    /// One address of each node, if possible in the family of `like`. Nodes without known MACs come first.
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
        addresses.take(ASKED_MAX).copied().collect()
    }
}
