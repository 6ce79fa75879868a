//! Routes the packets of egress claims. An egress claim gives selected pods a fixed source address
//! for outgoing traffic. Several nodes share that address, and each node owns a block of its ports.
//!
//! A reply is forwarded to the node that owns the reply's destination port. Outgoing packets leave
//! through the router of the address's subnet. The source NAT itself is in the nftables table
//! `inet berth`.

mod links;
mod new_connections;
mod replies;
mod table;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;

pub use links::NodeLinks;
pub use new_connections::NewConnections;

use crate::features::echo::{Hop, Hops};
use crate::features::source_routes::Tables;
pub use crate::kernel::conntrack::Translation;
use crate::kernel::nftables::ManagedTable;
use crate::kernel::{DEVICE, EGRESS_IP_PRIORITIES, Item, Kernel, Protocol, Selector, conntrack};
use crate::model::error::During;
use crate::pods::plan::{Items, METRIC, rule};
use crate::{ClusterState, EgressClaim, EgressNat, Error, Overlay};

/// The priority of the routing rules for replies to an egress address. These rules use the packet
/// mark to send each reply to the node that owns its destination port.
const REPLIES_PRIORITY: u32 = EGRESS_IP_PRIORITIES.start;
/// The priority of the routing rules that look up packets for an egress address in `ADDRESS_TABLE`.
/// They apply to packets that were not already routed to another node.
const ADDRESS_PRIORITY: u32 = REPLIES_PRIORITY + 1;
/// The priority of the routing rules that send marked outgoing packets to the router of the egress
/// address's subnet.
const OUTGOING_PRIORITY: u32 = REPLIES_PRIORITY + 2;
/// The number of the routing table that routes each egress address to the tunnel device. These
/// routes let the node answer ARP requests for the addresses. The kernel only acts as an ARP proxy
/// for an address that it routes to another interface.
///
/// Each node's block of ports also has a routing table. Its number is this constant plus the
/// block's [`table::slot`].
const ADDRESS_TABLE: u32 = 94_000;

/// Maintains the routes for egress claims and the nftables table `inet berth-egress-ip`, in the
/// calling thread's network namespace.
#[derive(Debug, Default)]
pub struct EgressRoutes {
    table: ManagedTable,
}

/// The desired routing for the egress claims (fixed source addresses for outgoing pod traffic). It
/// is computed from the claims and the cluster's state.
#[derive(Debug)]
pub struct Plan<'a> {
    claims: &'a [EgressClaim],
    /// The addresses of all nodes.
    nodes: &'a BTreeSet<IpAddr>,
    /// The routes and routing rules that forward each reply to the node that owns the reply's
    /// destination port.
    items: Items,
    /// Maps each egress address to the subnet that contains it.
    subnets: BTreeMap<IpAddr, IpNet>,
}

impl<'a> Plan<'a> {
    /// Computes the routes and rules for `claims`. This function makes no kernel calls, so the
    /// caller may hold the overlay's lock.
    pub fn new(
        claims: &'a [EgressClaim],
        nodes: &'a BTreeSet<IpAddr>,
        state: &ClusterState,
        overlay: &Overlay,
    ) -> Self {
        let ids = BTreeMap::from_iter(state.nodes.iter().map(|(id, peer)| (&peer.name, *id)));
        let mut items = Items::new();
        let mut subnets = BTreeMap::new();
        for claim in claims {
            for &address in &claim.addresses {
                let subnet = state
                    .subnets
                    .keys()
                    .find(|subnet| subnet.contains(&address));
                subnets.extend(subnet.map(|subnet| (address, *subnet)));
                for (node, blocks) in &claim.ports.others {
                    // Another node can own several port ranges (blocks). They all use one routing
                    // table, whose number is derived from the first range.
                    let slot = table::slot(&blocks[0]);
                    let table = ADDRESS_TABLE + slot;
                    let route = ids
                        .get(node)
                        .and_then(|id| overlay.route_through(*id, address, table));
                    items.extend(route);
                    items.insert(rule(
                        REPLIES_PRIORITY,
                        table::selector(slot, address),
                        table,
                    ));
                }
            }
        }
        Self {
            claims,
            nodes,
            items,
            subnets,
        }
    }
}

impl EgressRoutes {
    /// Updates the kernel's routes, rules and nftables table to match `plan`. This also undoes
    /// changes made by other programs. The call blocks.
    pub fn repair(&mut self, plan: Plan) -> Result<(), Error> {
        let kernel = &mut Kernel::open_as(Protocol::EgressIp)?;
        let mut wanted = plan.items;
        let device = kernel.link(DEVICE)?.filter(|device| device.is_up);
        let source_tables = Tables::read(&mut Kernel::open_as(Protocol::Announce)?)?;
        let mut routed = BTreeSet::new();
        for (place, claim) in plan.claims.iter().enumerate() {
            for &address in &claim.addresses {
                wanted.insert(rule(
                    ADDRESS_PRIORITY,
                    Selector::To(address.into()),
                    ADDRESS_TABLE,
                ));
                wanted.extend(device.as_ref().map(|device| Item::Route {
                    via: None,
                    to: address.into(),
                    link: device.index,
                    table: ADDRESS_TABLE,
                    metric: METRIC,
                }));
                if let Some(table) = plan
                    .subnets
                    .get(&address)
                    .and_then(|subnet| source_tables.table_of(*subnet))
                {
                    wanted.insert(rule(
                        OUTGOING_PRIORITY,
                        table::selector(table::outgoing_slot(place), address),
                        table,
                    ));
                    routed.insert(address);
                }
            }
        }
        let present = items(kernel)?;
        // Continue after an error, so that one failed route does not block replies for the other
        // nodes.
        let mut outcome = Ok(());
        for item in wanted.difference(&present) {
            outcome = outcome.and(kernel.add(item));
        }
        outcome = outcome.and(
            self.table
                .repair(table::build(plan.claims, &routed, plan.nodes)),
        );
        for item in present.difference(&wanted) {
            outcome = outcome.and(kernel.remove(item));
        }
        outcome
    }
}

fn items(kernel: &mut Kernel) -> Result<Items, Error> {
    let mut items = Items::from_iter(kernel.rules()?);
    items.extend(kernel.routes(|_| true)?);
    Ok(items)
}

/// Removes all routes, routing rules and the nftables table of egress claims.
pub fn remove() -> Result<(), Error> {
    let kernel = &mut Kernel::open_as(Protocol::EgressIp)?;
    for item in items(kernel)? {
        kernel.remove(&item)?;
    }
    ManagedTable::remove([table::id()])
}

/// Deletes the conntrack entries of connections that use an outdated source address. An address is
/// outdated if NAT would now give a new connection a different one. `former` lists the egress
/// addresses that were in use until now. This call blocks.
pub fn end_outdated_connections(nat: &EgressNat, former: &[IpAddr]) -> Result<(), Error> {
    sweep(nat.outdated_filter(former))
}

/// Calls `visit` for every conntrack entry, and deletes the entries for which it returns true. This
/// call blocks.
pub fn sweep(mut visit: impl FnMut(&Translation) -> bool) -> Result<(), Error> {
    for is_ipv6 in [false, true] {
        conntrack::sweep(is_ipv6, &mut visit).during("read the tracked connections")?;
    }
    Ok(())
}

/// Returns the router through which outgoing packets from `subnet` leave the node, or `None` if
/// there is no router.
///
/// Also returns `None` if the router has an IPv6 link-local address, because replies from such an
/// address cannot be forwarded to another node.
pub fn router(subnet: IpNet) -> Result<Option<Hop>, Error> {
    let kernel = &mut Kernel::open_as(Protocol::Announce)?;
    let named = Tables::read(kernel)?.routers(subnet).into_iter();
    let defaults = kernel.default_routes().into_iter();
    let mut all = named
        .map(|router| (router.link, router.address))
        .chain(defaults.filter_map(|way| Some((way.link, way.gateway?))));
    let Some((link, via)) = all.find(|(_, via)| via.is_ipv6() == subnet.addr().is_ipv6()) else {
        return Ok(None);
    };
    let is_link_local = matches!(via, IpAddr::V6(via) if via.is_unicast_link_local());
    Ok(Hops::open()?.through(link, via).filter(|_| !is_link_local))
}
