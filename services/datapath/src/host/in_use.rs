//! Finds the address ranges that are already in use, as far as this node can tell. It only reads
//! kernel state and files, and sends no packets.
//!
//! When Berth is first installed, it chooses subnets outside these ranges. Afterwards,
//! `features::clashes` keeps comparing the node's routes and name servers with Berth's subnets.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;

use ipnet::IpNet;

use super::name_servers;
use crate::Error;
use crate::kernel::conntrack::{self, TCP, UDP};
use crate::kernel::destinations::ListedRoute;
use crate::kernel::{Kernel, MAIN, tcp_sockets};

/// The minimum prefix length for a route to count as a range in use. A shorter prefix is a default
/// route, or a VPN's replacement for one, such as `0.0.0.0/1` and `128.0.0.0/1`.
const LENGTH_MIN: u8 = 8;

/// Calls `visit` for every address range that something other than Berth uses. The same range can
/// be visited several times. This takes a callback instead of returning a list, because a node can
/// have a million routes.
///
/// The ranges come from all routing tables and rules, the node's addresses and name servers, and
/// the peers of open connections.
pub fn visit_ranges_in_use(mut visit: impl FnMut(IpNet)) -> Result<(), Error> {
    let mut add = |range: IpNet| {
        if shows_use(range) {
            visit(range.trunc());
        }
    };
    let mut kernel = Kernel::open()?;
    let mut own_subnets = BTreeSet::new();
    kernel.visit_routes(|route| {
        if is_in_use(route) {
            add(route.to);
        } else if is_own_subnet(route) {
            own_subnets.insert(route.to);
        }
    })?;
    for rule in kernel.foreign_rules()? {
        add(rule.from);
        add(rule.to);
    }
    for (_, address) in kernel.addresses()? {
        add(address);
    }
    for server in name_servers() {
        add(server.into());
    }
    // Skip peers in Berth's own subnets. They are pods of an earlier Berth installation that still
    // have open connections.
    let mut add_peer = |peer: IpAddr| {
        if !own_subnets.iter().any(|subnet| subnet.contains(&peer)) {
            add(peer.into());
        }
    };
    for protocol in [TCP, UDP] {
        tcp_sockets::peers(protocol)
            .into_iter()
            .for_each(&mut add_peer);
    }
    // Ignore a failure, because a node without a pod network may not track connections yet.
    drop(conntrack::visit_answered(add_peer));
    Ok(())
}

/// Calls `visit` for each route, in any routing table, that Berth did not add. Default routes and
/// special ranges, such as loopback and multicast, are skipped.
pub fn visit_routes(mut visit: impl FnMut(&ListedRoute<'_>)) -> Result<(), Error> {
    Kernel::open()?.visit_routes(|route| {
        if is_in_use(route) {
            visit(route);
        }
    })
}

/// Returns the node's name servers.
pub fn name_servers() -> BTreeSet<IpAddr> {
    name_servers::read(Path::new("/"))
}

fn is_in_use(route: &ListedRoute<'_>) -> bool {
    !route.is_berths() && shows_use(route.to)
}

/// Returns true if this is Berth's own route to a whole pod subnet, rather than to a single pod.
fn is_own_subnet(route: &ListedRoute<'_>) -> bool {
    route.is_berths_route_to_pods()
        && (LENGTH_MIN..route.to.max_prefix_len()).contains(&route.to.prefix_len())
        && route.paths().is_some_and(|paths| paths.table == MAIN)
}

/// Returns false for default routes, and for the special ranges that every node has.
fn shows_use(range: IpNet) -> bool {
    let address = range.addr();
    let is_link_local = match address {
        IpAddr::V4(address) => address.is_link_local() || address.is_broadcast(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    };
    let is_special = address.is_loopback() || address.is_multicast() || address.is_unspecified();
    range.prefix_len() >= LENGTH_MIN && !is_link_local && !is_special
}
