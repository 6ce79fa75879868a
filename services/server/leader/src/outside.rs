//! What the settings for hosts outside the cluster ask of a node. Each renewal is compared with it.

use berth_domain::Ledger;
use berth_domain::id::NodeId;
use berth_domain::row::{Allocation, Announce, BOUND_AHEAD, BgpPeer, Node, Outside, VSwitch};
use berthd_allocator::sessions::Expected;
use std::net::IpAddr;
use std::sync::Arc;

/// All that the node's report should have.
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

/// Whether the cluster has any of these settings.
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

/// None = the conflist decides.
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
