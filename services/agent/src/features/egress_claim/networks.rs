//! Tracks the destinations that are exempt from egress claims. A pod's connection to such a
//! destination does not get the claim's address as its source.
//!
//! The addresses of all nodes are exempt. So are this node's directly connected networks, unless
//! they are on the uplink or on the link where the claim's address is announced.

use std::collections::BTreeSet;
use std::net::IpAddr;

use berth_datapath::egress_claim::NodeLinks;
use berth_datapath::{Announce, EgressClaim, Error, Topic};
use berth_proto::v1::{NodeEgress, SyncEgressRequest};
use ipnet::IpNet;

use crate::features::Parts;
use crate::pods::record;
use crate::runner::{Cause, Reconciler, USUAL_INTERVAL};

/// The maximum length of the address list and of the network list in one report to the leader.
const REPORTED_MAX: usize = 256;

/// Creates the reconciler that tracks changes to the node's addresses and routes.
pub fn reconciler(parts: &'static Parts) -> Reconciler {
    let task = "report the node's addresses for egress claims";
    let mut has_links = false;
    let reconciler = Reconciler::new(task, move |round| {
        let claims = parts.egress_claims.claims();
        round.interval = (!claims.is_empty()).then_some(USUAL_INTERVAL);
        if claims.is_empty() {
            has_links = false;
            return Ok(());
        }
        // Do not read the links again if the round was triggered by `Cause::Signal`, which means
        // new assignments from the leader. Assignments arrive often and do not change the links,
        // and reading a large routing table is expensive.
        if !has_links || !matches!(round.cause, Cause::Signal) {
            let read = read_links(parts);
            has_links = read.is_ok();
            read?;
        }
        let addresses = further_addresses(parts, &claims);
        match addresses.get(REPORTED_MAX) {
            Some(address) if is_covered(&allowed_hosts(&claims), *address) => {
                Err(Error::Config(format!(
                    "the node has {} further addresses, but only {REPORTED_MAX} can be reported, so selected pods on other nodes get no \
                     answer from the remaining addresses, such as {address}; add their networks to spec.egress.except of the IPClaims",
                    addresses.len()
                )))
            }
            _ => Ok(()),
        }
    });
    reconciler.on_host(Topic::Links)
}

/// Reads the node's links from the kernel, and publishes them if they have changed. Blocks the
/// thread.
pub fn read_links(parts: &Parts) -> Result<(), Error> {
    let links = NodeLinks::read(parts.host, &parts.cluster.settings)?;
    let sender = &parts.egress_claims.links;
    sender.send_if_modified(|known| std::mem::replace(known, links) != *known);
    Ok(())
}

/// Returns the addresses of all nodes. These are the addresses with which the nodes registered,
/// plus the additional ones in the leader's message `orders`.
pub fn node_addresses(parts: &Parts, orders: &NodeEgress) -> BTreeSet<IpAddr> {
    let listed = orders.node_addresses.iter();
    let mut all = BTreeSet::from_iter(listed.flat_map(|node| record::addresses(&node.addresses)));
    all.extend(parts.cluster.mirror().state.node_addresses());
    all
}

/// Returns copies of the claims, with `connected` set to the node's directly connected networks.
pub fn with_connected(parts: &Parts, claims: &[EgressClaim]) -> Vec<EgressClaim> {
    let complete = |claim: &EgressClaim| EgressClaim {
        connected: connected(parts, claim),
        ..claim.clone()
    };
    claims.iter().map(complete).collect()
}

/// Adds two lists to the node's report to the leader: the node's addresses that are missing from
/// its registration, and its directly connected networks.
pub fn add_to(parts: &Parts, request: &mut SyncEgressRequest) {
    let claims = parts.egress_claims.claims();
    let addresses = further_addresses(parts, &claims);
    let networks = claims.iter().flat_map(|claim| connected(parts, claim));
    request.node_addresses = to_report(&addresses);
    request.connected_networks = to_report(&Vec::from_iter(BTreeSet::from_iter(networks)));
}

fn to_report(items: &[impl ToString]) -> Vec<String> {
    let first = items.iter().take(REPORTED_MAX);
    first.map(ToString::to_string).collect()
}

/// Returns this node's additional addresses, which it did not list when it registered. The node
/// reports them through the leader, so that other nodes do not apply egress claims to connections
/// to these addresses.
///
/// That only matters for an address within a claim's destinations. Such addresses come first in the
/// result, because a long report is truncated.
fn further_addresses(parts: &Parts, claims: &[EgressClaim]) -> Vec<IpAddr> {
    let mut known = BTreeSet::from_iter(parts.cluster.mirror().state.node_addresses());
    known.extend(claims.iter().flat_map(|claim| &claim.addresses));
    let mut addresses = parts.egress_claims.links.borrow().addresses();
    addresses.retain(|address| known.insert(*address));
    let hosts = allowed_hosts(claims);
    addresses.sort_by_cached_key(|address| !is_covered(&hosts, *address));
    addresses
}

fn allowed_hosts(claims: &[EgressClaim]) -> Vec<IpNet> {
    claims.iter().flat_map(EgressClaim::allowed_hosts).collect()
}

fn is_covered(hosts: &[IpNet], address: IpAddr) -> bool {
    hosts.iter().any(|network| network.contains(&address))
}

/// If the claim selects a pod on this node, returns the node's directly connected networks. Leaves
/// out the networks on the uplink and on the links where the claim's address is announced. If the
/// claim selects no pod here, returns an empty list.
fn connected(parts: &Parts, claim: &EgressClaim) -> Vec<IpNet> {
    if claim.pods.is_empty() {
        return Vec::new();
    }
    let mut neighbours = claim.addresses.clone();
    let mut interface = None;
    {
        let mirror = parts.cluster.mirror();
        let mut addresses = claim.addresses.iter();
        if let Some((_, outside)) = addresses.find_map(|address| mirror.outside_of(*address)) {
            interface.clone_from(&outside.interface);
            neighbours.extend(&outside.routers);
            let peers = mirror.bgp_peers.iter().filter(|peer| {
                outside.announce == Announce::Bgp
                    && (peer.vswitches.is_empty() || peer.vswitches.contains(&outside.vswitch))
            });
            neighbours.extend(peers.flat_map(|peer| peer.peer_address.parse::<IpAddr>()));
        }
    }
    let links = parts.egress_claims.links.borrow();
    links.other_networks(interface.as_deref(), &neighbours)
}
