//! Validates a vSwitch's settings for masquerading and for announcing its addresses.

use super::{Context, invalid};
use crate::address::{Family, NetworkKind};
use crate::outcome::Refusal;
use crate::row::{Announce, Outside, VSwitch};
use std::net::{IpAddr, Ipv4Addr};

/// The maximum number of destinations that are exempt from masquerading. Each one becomes a filter
/// rule on every node.
const EXEMPT_MAX: usize = 64;
const EXEMPT: &str = "outside.masquerade_exempt";
const ANNOUNCE: &str = "outside.announce";
const ROUTERS: &str = "outside.routers";

/// Validates the settings, and returns them in the sorted form that the ledger stores.
pub(super) fn validated(outside: &Outside, kind: NetworkKind) -> Result<Outside, Refusal> {
    if kind == NetworkKind::Vpc && outside.is_set() {
        return Err(not_in_vpc_error(outside));
    }
    if outside.interface.is_some() && outside.announce != Announce::Link {
        return Err(invalid(
            "outside.interface",
            "is only for announcements on the link; set announce to link, or remove the interface",
        ));
    }
    if let Some(cidr) = outside.exempt.iter().find(|cidr| cidr.trunc() != **cidr) {
        return Err(invalid(
            EXEMPT,
            format!("{cidr} has host bits set; use {}", cidr.trunc()),
        ));
    }
    let mut outside = outside.clone();
    outside.exempt.sort();
    outside.exempt.dedup();
    outside.routers.sort();
    outside.routers.dedup();
    match outside.exempt.len() {
        0..=EXEMPT_MAX => Ok(outside),
        count => Err(invalid(
            EXEMPT,
            format!("has {count} CIDRs, but at most {EXEMPT_MAX} are allowed; combine some"),
        )),
    }
}

fn not_in_vpc_error(outside: &Outside) -> Refusal {
    let field = match outside {
        _ if outside.is_announced() => ANNOUNCE,
        _ if outside.masquerade.is_some() => "outside.masquerade",
        _ if outside.interface.is_some() => "outside.interface",
        _ if !outside.routers.is_empty() => ROUTERS,
        _ => EXEMPT,
    };
    invalid(
        field,
        "is only for routed vSwitches: a VPC routes each pod's own address by itself; leave this setting out",
    )
}

/// Refuses to create an announced vSwitch in a zone that has no vSwitches and no nodes yet.
///
/// A node falls back to the zone "default" only while the zone in its label has no vSwitch. So the
/// new vSwitch would unintentionally become the main pod network of such nodes.
pub(super) fn check_zone(context: &Context, new: &VSwitch) -> Result<(), Refusal> {
    let ledger = context.ledger;
    let takes_over = new.outside.is_announced()
        && ledger.vswitches().all(|row| row.zone != new.zone)
        && ledger.nodes().all(|node| node.zone != new.zone)
        && ledger
            .nodes()
            .any(|node| node.joined && node.zone.as_str() == "default");
    if !takes_over {
        return Ok(());
    }
    let reason = format!(
        "{} has no node and no other vSwitch, so all pods of nodes with that label would get announced addresses; use the zone \
         default, or create the zone's pod network first and announce it afterwards",
        new.zone
    );
    Err(invalid("zone", reason))
}

/// Returns true if nodes would announce this address once a pod got it.
pub(super) fn may_announce(row: &VSwitch, address: IpAddr) -> bool {
    row.outside.is_announced() && row.contains(address) && !row.excludes(address)
}

/// Validates the vSwitch's routers. Also refuses a change that would let a pod get and announce the
/// address of a node or a BGP peer.
///
/// Only addresses that become announceable through this change are checked. So a node that joined
/// later with an address in the vSwitch does not block unrelated changes. The audit withholds that
/// node's address instead.
pub(super) fn check_hosts(
    context: &Context,
    before: Option<&VSwitch>,
    after: &VSwitch,
) -> Result<(), Refusal> {
    for router in &after.outside.routers {
        check_router(after, *router)?;
    }
    if !after.outside.is_announced() {
        return Ok(());
    }
    let nodes = context.ledger.nodes().flat_map(|node| {
        let addresses = node
            .endpoint
            .iter()
            .flat_map(|endpoint| &endpoint.addresses);
        addresses.map(|address| (*address, "node", node.name.as_str()))
    });
    let peers = context
        .ledger
        .bgp_peers()
        .map(|peer| (peer.peer_address, "BGP peer", peer.name.as_str()));
    let is_opened = |address| {
        may_announce(after, address) && !before.is_some_and(|row| may_announce(row, address))
    };
    let mut hosts = nodes.chain(peers).filter(|host| is_opened(host.0));
    let Some((address, what, name)) = hosts.next() else {
        return Ok(());
    };
    let others = match hosts.count() {
        0 => String::new(),
        count => format!(", and {count} more of nodes or BGP peers"),
    };
    let reason = format!(
        "vSwitch {} contains {address}, the address of {what} {name}{others}; exclude such addresses, or choose a range that no host uses",
        after.name
    );
    Err(invalid(ANNOUNCE, reason))
}

fn check_router(row: &VSwitch, router: IpAddr) -> Result<(), Refusal> {
    let family = Family::of(router);
    let is_rival = |other: &IpAddr| *other != router && Family::of(*other) == family;
    let is_special = router.is_unspecified() || router.is_loopback() || router.is_multicast();
    let reason = if !row.outside.is_announced() {
        "has no effect unless the vSwitch is announced; set announce to link or bgp, or remove the router"
    } else if is_special || router == Ipv4Addr::BROADCAST {
        "cannot be a router; give its address on the nodes' link"
    } else if row.subnet(family).is_none() {
        "is of an IP family that the vSwitch lacks; remove it"
    } else if row.outside.routers.iter().any(is_rival) {
        "is not the only router of its IP family; name one, such as the routers' virtual address"
    } else if may_announce(row, router) {
        "could be given to a pod; exclude it"
    } else {
        return Ok(());
    };
    Err(invalid(ROUTERS, format!("{router} {reason}")))
}

#[cfg(test)]
mod tests;
