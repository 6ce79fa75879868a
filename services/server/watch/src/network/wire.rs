//! Encodes network changes as gRPC messages, once for all watchers.

use super::changes::{Changes, Head, Location};
use berth_client::http2::encode;
use berth_domain::row::{Node, NodeEndpoint};
use berth_proto::v1;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::net::IpAddr;

/// The maximum number of nodes in one message. Together with `ADDRESSES_MAX` it keeps a message
/// below 1 MB in the worst case. That matters because each receiver keeps a buffer as large as the
/// largest message.
const NODES_MAX: usize = 500;
/// The maximum number of addresses in one message. The message stays below 1 MB even if each
/// address is on a different node.
const ADDRESSES_MAX: usize = 16_384;

/// The encoded messages for the changes up to one revision.
pub struct Batch {
    /// The batch's messages. There is at least one. None has the `synced` flag, which tells a node
    /// that it is up to date, so further batches can follow them.
    pub messages: Vec<Bytes>,
    /// A copy of the last message with the `synced` flag set, which is sent in its place when this
    /// is the newest batch.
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

/// Encodes a snapshot of the whole network.
///
/// None of its messages has the `synced` flag, after which a node removes the routes that it was
/// not told about. A shared snapshot may be seconds old, so the node must get the later changes
/// first.
pub(crate) fn snapshot(head: &Head, everything: &Changes) -> Vec<Bytes> {
    let mut updates = updates(head, everything);
    updates[0].begins_snapshot = true;
    updates[0].silent_nodes.clone_from(&everything.silent_nodes);
    // The differences between sorted IPv4 addresses take about half as many bytes as the addresses.
    let lists = updates.iter_mut().flat_map(|update| &mut update.locations);
    lists.for_each(v1::AddressLocations::encode_deltas);
    updates.iter().map(encode).collect()
}

/// Encodes an update that has no changes, and only tells the node that it is up to date.
pub(crate) fn synced(head: &Head) -> Bytes {
    encode(&v1::NetworkUpdate {
        synced: true,
        ..empty(head)
    })
}

/// Converts a node's endpoint (the addresses and port at which other nodes reach it) to an API
/// message.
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

/// Splits the changes into one or more update messages. A new node comes before the addresses that
/// are on it. A node's removal comes after all address changes.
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
        .map(|(address, at)| (*at, *address))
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
