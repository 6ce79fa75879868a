//! The node's copy of the cluster's network state. It is built from the servers' updates, and saved
//! to disk as a snapshot in the same format.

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
    /// All BGP peers that are configured in the cluster, including their passwords.
    pub bgp_peers: Vec<BgpPeer>,
    /// True if the cluster has any egress claim, which gives pods a fixed source address for
    /// outgoing traffic.
    pub has_egress: bool,
    former: macs::Former,
    origin: String,
    /// The ledger revision of the last applied update, or 0 if the node has no cluster state yet.
    pub revision: u64,
    /// True if the last snapshot was merged into the existing state instead of replacing it. The
    /// state then matches no revision on the servers, so the next stream of updates must start with
    /// a new snapshot.
    is_merged: bool,
    /// False if this state may be older than the kernel's routes, as after an agent restart. Routes
    /// are then only added, and never replaced or removed.
    pub is_current: bool,
}

impl Mirror {
    /// Loads the saved cluster state. If the file is missing or damaged, returns an empty state,
    /// for which the servers send a full snapshot.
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

    /// Returns the position from which the stream of route updates can resume, as an origin and a
    /// revision. If the stream cannot resume, both are empty, which makes the servers send a
    /// snapshot.
    pub fn position(&self) -> (String, u64) {
        if self.is_merged {
            Default::default()
        } else {
            (self.origin.clone(), self.revision)
        }
    }

    /// Discards the stream position, so that the next stream starts with a snapshot.
    pub fn forget_position(&mut self) {
        self.origin.clear();
    }

    /// Returns the address's subnet with its masquerading and announcement settings, or `None` if
    /// the subnet has no such settings.
    pub fn outside_of(&self, address: IpAddr) -> Option<(IpNet, &Outside)> {
        let mut all = self.state.outside.iter();
        all.find_map(|(subnet, outside)| subnet.contains(&address).then_some((*subnet, outside)))
    }

    /// Returns true if other nodes send this address's packets to this node through the overlay.
    pub fn is_announced(&self, address: IpAddr) -> bool {
        let holder = self
            .state
            .location(address)
            .and_then(|at| self.state.nodes.get(&at.node));
        holder.is_some_and(|peer| peer.name == self.state.own_name && peer.vxlan_port != 0)
    }

    /// Applies one snapshot or one batch of changes, and records what changed in `changes`.
    /// `updates` must end with an update that is marked `synced`.
    pub fn apply(&mut self, updates: &[NetworkUpdate], changes: &mut Changes) {
        let Some(last) = updates.last() else { return };
        let is_snapshot = updates[0].begins_snapshot;
        let is_partial = updates.iter().any(|update| update.partial);
        if is_snapshot {
            // Merge a partial or empty snapshot instead of replacing our state. Servers that have
            // lost their data list no addresses, although the pods are still running.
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
        self.origin = last.origin.clone();
        self.revision = last.revision;
    }

    /// Copies from `old` the addresses of nodes that have not reported to the servers since a
    /// recovery. The servers' restored data may lack the newest pods of those nodes, and we must
    /// keep routing to them.
    ///
    /// Nodes are matched by name, because a recovery changes their IDs.
    fn keep_silent_nodes(&mut self, old: &ClusterState, snapshot: &[NetworkUpdate]) {
        let nodes = snapshot.iter().flat_map(|update| &update.nodes);
        let silent = nodes.filter(|node| snapshot[0].silent_nodes.contains(&node.id));
        let ids: BTreeMap<&String, u64> = silent.map(|node| (&node.name, node.id)).collect();
        for (address, at) in old.locations().take_while(|_| !ids.is_empty()) {
            if let Some(&node) = old.nodes.get(&at.node).and_then(|peer| ids.get(&peer.name)) {
                self.state
                    .set_location(address, Some(Location { node, ..at }));
            }
        }
    }

    fn apply_topology(&mut self, update: &NetworkUpdate, changes: &mut Changes, only_adds: bool) {
        if let Some(listed) = &update.subnets {
            let read = |pod_subnet: &PodSubnet| {
                Some((
                    parse::network(&pod_subnet.cidr).ok()?.trunc(),
                    pod_subnet.networks.clone(),
                ))
            };
            let mut subnets = BTreeMap::from_iter(listed.subnets.iter().filter_map(read));
            for (subnet, known) in std::mem::take(&mut self.state.subnets) {
                // The servers list no CNI networks for a subnet after its last pod has ended. Keep
                // the networks that we knew, because the subnet may be needed again while the
                // servers are down. A new pod can then still get a pre-allocated address from it.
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

    /// Applies the BGP peers, and each subnet's settings for masquerading and announcing addresses.
    ///
    /// An update is partial if the servers are still recovering their data. It may then lack
    /// settings that running pods depend on, so it never removes any.
    fn apply_outside(&mut self, listed: &PodSubnets, is_partial: bool) {
        let mut kept = std::mem::take(&mut self.state.outside);
        for pod_subnet in &listed.subnets {
            let Ok(subnet) = parse::network(&pod_subnet.cidr).map(|cidr| cidr.trunc()) else {
                continue;
            };
            if let Some(outside) = outside::decode(pod_subnet) {
                self.state.outside.insert(subnet, outside);
                kept.remove(&subnet);
            } else if !is_partial {
                kept.remove(&subnet);
            }
        }
        kept.retain(|subnet, _| self.state.subnets.contains_key(subnet));
        let mut known = std::mem::replace(&mut self.bgp_peers, listed.bgp_peers.clone());
        if is_partial
            || kept
                .values()
                .any(|settings| settings.announce == Announce::Bgp)
        {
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
        let node = list.node;
        let is_static = list.is_static;
        for address in list.addresses() {
            // A partial update comes from servers that are still recovering their data. Until all
            // nodes have reported, the servers may have an outdated location for this address. So
            // do not move it.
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
            let before = self.state.set_location(address, location);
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

    /// Returns true if placing the address on `node` would change a location that we already know.
    /// That is the case if we have the address on a different node, or if `node` has no endpoint to
    /// route to.
    ///
    /// Nodes are compared by name, because a restored cluster may use different IDs.
    fn is_on_another_node(&self, address: IpAddr, node: u64) -> bool {
        let nodes = &self.state.nodes;
        let known = self
            .state
            .location(address)
            .and_then(|at| nodes.get(&at.node));
        known.is_some_and(|known| {
            nodes
                .get(&node)
                .is_none_or(|reported| reported.name != known.name || reported.addresses.is_empty())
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
        let lists =
            lists.into_iter().map(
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
        // Zero tells the servers that this agent supports the field `tunnel_epoch`. The servers
        // choose the actual value.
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
            .map(|fenced| (fenced.generation, record::addresses(&fenced.addresses)))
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
