//! Computes what a node must do so that hosts outside the cluster can reach its pods: forwarding,
//! masquerading, address announcements and BGP sessions. Each session renewal reports what the node
//! actually does, and the leader compares the two.

use berth_domain::Ledger;
use berth_domain::id::NodeId;
use berth_domain::row::{Allocation, Announce, BOUND_AHEAD, BgpPeer, Node, Outside, VSwitch};
use berthd_allocator::sessions::Expected;
use std::net::IpAddr;
use std::sync::Arc;

/// Returns what the node is expected to have set up for traffic with hosts outside the cluster.
/// This follows from the configured BGP peers and the vSwitches' settings.
pub(crate) fn expected(ledger: &Ledger, node: NodeId) -> Vec<Expected> {
    let Some(node) = ledger.node(node).filter(|_| is_used(ledger)) else {
        return Vec::new();
    };
    let mut all =
        Vec::from_iter(peers_of(ledger, node).map(|peer| Expected::Session(peer.name.clone())));
    for (row, vswitch) in pods_with_settings(ledger, node.id) {
        for &address in &row.addresses {
            all.push(Expected::Forwarded(address));
            all.extend(masquerading(&vswitch.outside, address));
            all.extend(announcement(&vswitch.outside, row, address));
        }
    }
    all
}

/// Returns true if the cluster has any BGP peer, or any vSwitch with settings for traffic with
/// outside hosts.
pub fn is_used(ledger: &Ledger) -> bool {
    ledger.bgp_peers().next().is_some() || ledger.vswitches().any(|row| row.outside.is_set())
}

pub fn peers_of<'a>(ledger: &'a Ledger, node: &'a Node) -> impl Iterator<Item = &'a Arc<BgpPeer>> {
    ledger.bgp_peers().filter(|peer| peer.selects(&node.name))
}

pub fn pods_with_settings(
    ledger: &Ledger,
    node: NodeId,
) -> impl Iterator<Item = (&Allocation, &VSwitch)> {
    let running = ledger
        .node_allocations(node)
        .filter(|row| !row.is_standby && row.parameters != BOUND_AHEAD);
    running
        .filter_map(|row| Some((&**row, &**ledger.vswitch(row.vswitch)?)))
        .filter(|(_, vswitch)| vswitch.outside.is_set())
}

/// Returns whether the node is expected to masquerade this address, or `None` if the vSwitch leaves
/// that to the node's CNI configuration.
pub fn masquerading(outside: &Outside, address: IpAddr) -> Option<Expected> {
    let is_on = outside
        .masquerade
        .or(outside.is_announced().then_some(false))?;
    Some(Expected::Masqueraded(address, is_on))
}

pub fn announcement(outside: &Outside, row: &Allocation, address: IpAddr) -> Option<Expected> {
    match outside.announce {
        Announce::None => None,
        Announce::Link => Some(Expected::OnLink(address)),
        Announce::Bgp if row.claim.is_some() => Some(Expected::HostRoute(address)),
        Announce::Bgp => Some(Expected::AnyRoute(address)),
    }
}
