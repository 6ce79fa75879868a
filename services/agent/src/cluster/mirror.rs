//! The node's copy of the cluster's state: built from the servers' updates, and saved as one snapshot in the same format.

mod macs;
mod outside;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::Path;
use std::{fs, io};

use berth_address::parse;
use berth_datapath::{Announce, Changes, ClusterState, Location, Mac, Outside, Peer};
use berth_proto::v1::{
    AddressLocations, BgpPeer, FencedAddresses, NetworkUpdate, NodeEndpoint, PeerNode, PodSubnet,
    PodSubnets,
};
use ipnet::IpNet;
use prost::Message;

use crate::journal::{self, Journal};
use crate::pods::record;

#[derive(Debug, Default)]
pub struct Mirror {
    pub state: ClusterState,
    /// All of the cluster, with their passwords.
    pub bgp_peers: Vec<BgpPeer>,
    /// The cluster has an egress claim.
    pub has_egress: bool,
    former: macs::Former,
    origin: String,
    /// 0 = the node knows nothing yet.
    pub revision: u64,
    /// The last snapshot was only added to what the node had, so the stream cannot be resumed.
    is_merged: bool,
    /// False if the kernel may know better, as after a restart. Then no route is replaced or removed.
    pub is_current: bool,
}

impl Mirror {
    /// A missing or damaged file gives an empty one; the servers then send a snapshot.
    pub fn load(path: &Path, node: &str) -> Self {
        let mut mirror = Self {
            state: ClusterState::new(node.to_owned()),
            ..Self::default()
        };
        let records = journal::read(&fs::read(path).unwrap_or_default()).records;
        let saved = records
            .first()
            .map(|record| NetworkUpdate::decode(&record[..]));
        if let Some(Ok(saved)) = saved {
            mirror.apply(&[saved], &mut Changes::default());
            mirror.is_current = false;
        }
        mirror
    }

    pub fn save(&self, path: &Path) -> io::Result<()> {
        Journal::open(path)?
            .0
            .replace([self.snapshot().encode_to_vec()])
    }

    /// The origin and the revision from which the stream can continue.
    pub fn position(&self) -> (String, u64) {
        match self.is_merged {
            true => Default::default(),
            false => (self.origin.clone(), self.revision),
        }
    }

    /// The next stream begins with a snapshot.
    pub fn forget_position(&mut self) {
        self.origin.clear();
    }

    /// The address' subnet and its settings, if it has any.
    pub fn outside_of(&self, address: IpAddr) -> Option<(IpNet, &Outside)> {
        let mut all = self.state.outside.iter();
        all.find_map(|(subnet, outside)| subnet.contains(&address).then_some((*subnet, outside)))
    }

    /// Whether other nodes send the packets for this address here.
    pub fn is_announced(&self, address: IpAddr) -> bool {
        let holder = self
            .state
            .location(address)
            .and_then(|at| self.state.nodes.get(&at.node));
        holder.is_some_and(|peer| peer.name == self.state.own_name && peer.vxlan_port != 0)
    }

    /// `updates`: one snapshot or one set of changes, up to the update that is `synced`.
    pub fn apply(&mut self, updates: &[NetworkUpdate], changes: &mut Changes) {
        let Some(last) = updates.last() else { return };
        let is_snapshot = updates[0].begins_snapshot;
        let is_partial = updates.iter().any(|update| update.partial);
        if is_snapshot {
            // Servers that have lost their data know no address, but the pods still run.
            let is_empty = updates.iter().all(|update| update.locations.is_empty());
            self.is_merged = is_partial || is_empty && self.state.locations().len() > 0;
            if !self.is_merged {
                let old = std::mem::take(&mut self.state);
                self.state = ClusterState::new(old.own_name.clone());
                self.keep_silent_nodes(&old, updates);
                self.state.subnets = old.subnets;
                self.state.outside = old.outside;
                self.former.add_nodes(old.nodes.into_values());
            } else if self.origin != last.origin {
                self.state.renumber();
            }
        }
        changes.everything |= is_snapshot || !self.is_current;
        self.is_current |= !is_partial;
        for update in updates {
            self.apply_topology(update, changes, is_snapshot && self.is_merged);
            for list in &update.locations {
                self.apply_locations(list, changes, is_partial);
            }
            for node in &update.removed_nodes {
                let removed = self.state.nodes.remove(node);
                changes.topology |= removed.is_some();
                self.former.add_nodes(removed);
            }
        }
        if is_snapshot || changes.topology {
            self.former.prune(&self.state);
        }
        (self.origin, self.revision) = (last.origin.clone(), last.revision);
    }

    /// The ledger may lack their younger pods. They are found by name, because a recovery changes the ids.
    fn keep_silent_nodes(&mut self, old: &ClusterState, snapshot: &[NetworkUpdate]) {
        let nodes = snapshot.iter().flat_map(|update| &update.nodes);
        let silent = nodes.filter(|node| snapshot[0].silent_nodes.contains(&node.id));
        let ids: BTreeMap<&String, u64> = silent.map(|node| (&node.name, node.id)).collect();
        for (address, at) in old.locations().take_while(|_| !ids.is_empty()) {
            if let Some(&node) = old.nodes.get(&at.node).and_then(|peer| ids.get(&peer.name)) {
                self.state.locate(address, Some(Location { node, ..at }));
            }
        }
    }

    fn apply_topology(&mut self, update: &NetworkUpdate, changes: &mut Changes, only_adds: bool) {
        if let Some(listed) = &update.subnets {
            let read = |one: &PodSubnet| {
                Some((
                    parse::network(&one.cidr).ok()?.trunc(),
                    one.networks.clone(),
                ))
            };
            let mut subnets = BTreeMap::from_iter(listed.subnets.iter().filter_map(read));
            for (subnet, known) in std::mem::take(&mut self.state.subnets) {
                // After its last pod a subnet keeps its networks: a warm address may be used while the servers are down.
                if subnets.get(&subnet).map_or(self.is_merged, Vec::is_empty) {
                    subnets.insert(subnet, known);
                }
            }
            self.state.subnets = subnets;
            self.has_egress = listed.has_egress;
            self.apply_outside(listed, update.partial);
            changes.topology = true;
        }
        for node in &update.nodes {
            if !(only_adds && node.endpoint.is_none() && self.state.nodes.contains_key(&node.id)) {
                let replaced = self.state.nodes.insert(node.id, peer(node));
                self.former.add_nodes(replaced);
                changes.topology = true;
            }
        }
    }

    /// A restored ledger may lack settings and peers by which running pods are reached, so they stay until it is complete.
    fn apply_outside(&mut self, listed: &PodSubnets, is_partial: bool) {
        let mut kept = std::mem::take(&mut self.state.outside);
        for one in &listed.subnets {
            let Ok(subnet) = parse::network(&one.cidr).map(|cidr| cidr.trunc()) else {
                continue;
            };
            if let Some(outside) = outside::decode(one) {
                self.state.outside.insert(subnet, outside);
                kept.remove(&subnet);
            } else if !is_partial {
                kept.remove(&subnet);
            }
        }
        kept.retain(|subnet, _| self.state.subnets.contains_key(subnet));
        let mut known = std::mem::replace(&mut self.bgp_peers, listed.bgp_peers.clone());
        if is_partial || kept.values().any(|one| one.announce == Announce::Bgp) {
            known.retain(|peer| listed.bgp_peers.iter().all(|new| new.name != peer.name));
            self.bgp_peers.extend(known);
        }
        self.state.outside.extend(kept);
    }

    fn apply_locations(
        &mut self,
        list: &AddressLocations,
        changes: &mut Changes,
        is_partial: bool,
    ) {
        let (node, is_static) = (list.node, list.is_static);
        for address in list.addresses() {
            // Until all nodes have reported, the servers may know only an earlier holder.
            if is_partial && self.is_on_another_node(address, node) {
                continue;
            }
            let known = is_partial.then(|| self.state.location(address)).flatten();
            let handover = list.handover.max(known.map_or(0, |known| known.handover));
            let location = (node != 0).then_some(Location {
                node,
                is_static,
                handover,
            });
            let before = self.state.locate(address, location);
            if let Some(before) = before.filter(|before| before.node != node)
                && (before.is_static || self.outside_of(address).is_some())
            {
                self.former.add_holder(address, before.node);
            }
            if before != location && !changes.everything {
                changes.addresses.insert(address);
                changes.statics |= is_static || before.is_some_and(|before| before.is_static);
            }
        }
    }

    /// By name, because a restored cluster may have other ids. A node without an endpoint is of no use either.
    fn is_on_another_node(&self, address: IpAddr, node: u64) -> bool {
        let nodes = &self.state.nodes;
        let known = self
            .state
            .location(address)
            .and_then(|at| nodes.get(&at.node));
        known.is_some_and(|known| {
            nodes
                .get(&node)
                .is_none_or(|said| said.name != known.name || said.addresses.is_empty())
        })
    }

    fn snapshot(&self) -> NetworkUpdate {
        let subnet = |(cidr, networks): (&IpNet, &Vec<String>)| {
            let settings = self.state.outside.get(cidr);
            PodSubnet {
                cidr: cidr.to_string(),
                networks: networks.clone(),
                outside: settings.map(outside::encode),
                vswitch: settings.map(|it| it.vswitch.clone()).unwrap_or_default(),
            }
        };
        let node = |(id, peer): (&u64, &Peer)| PeerNode {
            id: *id,
            name: peer.name.clone(),
            fenced: fenced_addresses(peer),
            endpoint: Some(NodeEndpoint {
                tunnel_epoch: peer.tunnel_epoch,
                ..endpoint(&peer.addresses, peer.vxlan_port, &peer.networks, &peer.macs)
            }),
        };
        let subnets = self.state.subnets.iter().map(subnet).collect();
        NetworkUpdate {
            origin: self.origin.clone(),
            revision: self.revision,
            begins_snapshot: true,
            synced: true,
            partial: self.is_merged,
            subnets: Some(PodSubnets {
                subnets,
                bgp_peers: self.bgp_peers.clone(),
                has_egress: self.has_egress,
            }),
            nodes: self
                .state
                .nodes
                .iter()
                .map(node)
                .chain([self.former.saved()])
                .collect(),
            locations: self.location_lists(),
            removed_nodes: vec![macs::FORMER_NODES],
            silent_nodes: Vec::new(),
        }
    }

    fn location_lists(&self) -> Vec<AddressLocations> {
        let mut lists: BTreeMap<_, (Vec<u8>, Vec<u8>)> = BTreeMap::new();
        for (address, at) in self.state.locations() {
            let (ipv4, ipv6) = lists
                .entry((at.node, at.is_static, at.handover))
                .or_default();
            match address {
                IpAddr::V4(address) => ipv4.extend(address.octets()),
                IpAddr::V6(address) => ipv6.extend(address.octets()),
            }
        }
        let lists = lists.into_iter();
        let lists = lists.map(
            |((node, is_static, handover), (ipv4, ipv6))| AddressLocations {
                node,
                is_static,
                handover,
                ipv4: ipv4.into(),
                ipv6: ipv6.into(),
                ipv4_deltas: Vec::new(),
            },
        );
        lists.collect()
    }
}

pub fn endpoint(
    addresses: &[IpAddr],
    vxlan_port: u16,
    networks: &[IpNet],
    macs: &[Mac],
) -> NodeEndpoint {
    NodeEndpoint {
        addresses: addresses.iter().map(IpAddr::to_string).collect(),
        vxlan_port: vxlan_port.into(),
        networks: networks.iter().map(IpNet::to_string).collect(),
        macs: macs.iter().map(Mac::to_string).collect(),
        // The servers choose the epoch, once an agent has said that it supports one.
        tunnel_epoch: Some(0),
    }
}

fn fenced_addresses(peer: &Peer) -> Vec<FencedAddresses> {
    let all = peer
        .fenced
        .iter()
        .map(|(generation, addresses)| FencedAddresses {
            generation: *generation,
            addresses: addresses.iter().map(IpAddr::to_string).collect(),
        });
    all.collect()
}

fn peer(node: &PeerNode) -> Peer {
    let endpoint = node.endpoint.clone().unwrap_or_default();
    let addresses = endpoint.addresses.iter();
    Peer {
        name: node.name.clone(),
        fenced: node
            .fenced
            .iter()
            .map(|one| (one.generation, record::addresses(&one.addresses)))
            .collect(),
        addresses: addresses
            .filter_map(|text| parse::address(text).ok())
            .collect(),
        vxlan_port: endpoint.vxlan_port.try_into().unwrap_or(0),
        tunnel_epoch: endpoint.tunnel_epoch.filter(|epoch| *epoch != 0),
        macs: endpoint
            .macs
            .iter()
            .filter_map(|text| Mac::parse(text))
            .collect(),
        networks: endpoint
            .networks
            .iter()
            .filter_map(|text| parse::network(text).ok())
            .collect(),
    }
}

#[cfg(test)]
mod tests;
