//! Encodes changes as gRPC messages, once for all watchers.

use super::changes::{Changes, Head, Location};
use berth_client::http2::encode;
use berth_domain::row::{Node, NodeEndpoint};
use berth_proto::v1;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::net::IpAddr;

/// A message stays below 1 MB, even with the longest names or each address on another node. A receiver keeps a buffer as large as
/// the largest message.
const NODES_MAX: usize = 500;
const ADDRESSES_MAX: usize = 16_384;

/// The form of a snapshot's IPv4 addresses.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Encoding {
    /// Four bytes each, which every release reads.
    Plain,
    /// Distances between addresses, which take about half the bytes.
    Deltas,
}

/// The changes up to one revision.
pub struct Batch {
    /// None is `synced`, for a watcher that gets further batches at once. Never empty.
    pub messages: Vec<Bytes>,
    /// The last of them again, as `synced`.
    pub synced: Bytes,
}

impl Batch {
    pub fn new(head: &Head, changes: &Changes) -> Self {
        let mut updates = updates(head, changes);
        let messages = updates.iter().map(encode).collect();
        let synced = encode(&v1::NetworkUpdate {
            synced: true,
            ..updates.pop().unwrap_or_default()
        });
        Self { messages, synced }
    }

    pub fn bytes(&self) -> usize {
        self.messages.iter().map(Bytes::len).sum::<usize>() + self.synced.len()
    }
}

/// None is `synced`: a shared snapshot is seconds old, and what came since must follow before the node removes anything.
pub(crate) fn snapshot(head: &Head, everything: &Changes, encoding: Encoding) -> Vec<Bytes> {
    let mut updates = updates(head, everything);
    updates[0].begins_snapshot = true;
    updates[0].silent_nodes.clone_from(&everything.silent_nodes);
    if encoding == Encoding::Deltas {
        let lists = updates.iter_mut().flat_map(|update| &mut update.locations);
        lists.for_each(v1::AddressLocations::encode_deltas);
    }
    updates.iter().map(encode).collect()
}

/// An update without changes.
pub(crate) fn synced(head: &Head) -> Bytes {
    encode(&v1::NetworkUpdate {
        synced: true,
        ..empty(head)
    })
}

/// As the API has it.
pub fn endpoint(endpoint: &NodeEndpoint) -> v1::NodeEndpoint {
    v1::NodeEndpoint {
        addresses: endpoint.addresses.iter().map(ToString::to_string).collect(),
        vxlan_port: endpoint.vxlan_port.into(),
        networks: endpoint.networks.iter().map(ToString::to_string).collect(),
        macs: endpoint.macs.iter().map(ToString::to_string).collect(),
        tunnel_epoch: endpoint.tunnel_epoch.map(|epoch| epoch.0),
    }
}

fn empty(head: &Head) -> v1::NetworkUpdate {
    v1::NetworkUpdate {
        origin: head.origin.clone(),
        revision: head.revision.0,
        partial: head.is_partial,
        ..Default::default()
    }
}

/// At least one. Nodes come before their addresses, and are removed after them.
fn updates(head: &Head, changes: &Changes) -> Vec<v1::NetworkUpdate> {
    let nodes: Vec<_> = changes
        .nodes
        .values()
        .flatten()
        .map(|row| peer(row))
        .collect();
    let mut addresses: Vec<_> = changes
        .locations
        .iter()
        .map(|(one, at)| (*at, *one))
        .collect();
    addresses.sort_unstable();
    let mut updates = Vec::new();
    let mut update = v1::NetworkUpdate {
        subnets: changes.subnets.clone(),
        ..empty(head)
    };
    for some in nodes.chunks(NODES_MAX) {
        if !update.nodes.is_empty() {
            updates.push(std::mem::replace(&mut update, empty(head)));
        }
        update.nodes = some.to_vec();
    }
    for some in addresses.chunks(ADDRESSES_MAX) {
        if !update.locations.is_empty() || some.len() == ADDRESSES_MAX {
            updates.push(std::mem::replace(&mut update, empty(head)));
        }
        update.locations = locations(some);
    }
    let removed = changes.nodes.iter().filter(|(_, row)| row.is_none());
    update.removed_nodes = removed.map(|(id, _)| id.0).collect();
    updates.push(update);
    updates
}

fn peer(row: &Node) -> v1::PeerNode {
    let fenced = row.fences.by_overlay().map(|bind| v1::FencedAddresses {
        generation: bind.generation.0,
        addresses: bind.addresses.iter().map(ToString::to_string).collect(),
    });
    v1::PeerNode {
        id: row.id.0,
        name: row.name.to_string(),
        endpoint: row.endpoint.as_ref().map(endpoint),
        fenced: fenced.collect(),
    }
}

fn locations(addresses: &[(Location, IpAddr)]) -> Vec<v1::AddressLocations> {
    let mut packed: BTreeMap<Location, (Vec<u8>, Vec<u8>)> = BTreeMap::new();
    for (at, address) in addresses {
        let (ipv4, ipv6) = packed.entry(*at).or_default();
        match address {
            IpAddr::V4(address) => ipv4.extend(address.octets()),
            IpAddr::V6(address) => ipv6.extend(address.octets()),
        }
    }
    let located = packed
        .into_iter()
        .map(|(at, (ipv4, ipv6))| v1::AddressLocations {
            node: at.node,
            is_static: at.is_static,
            handover: at.handover,
            ipv4: ipv4.into(),
            ipv6: ipv6.into(),
            ipv4_deltas: Vec::new(),
        });
    located.collect()
}
