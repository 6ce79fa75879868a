//! Routes the packets of egress claims: answers go to the node that holds their port, and calls leave by their address' router.
//!
//! The translation itself is in the pods' table.

mod table;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;

use crate::features::echo::{Hop, Hops};
use crate::features::egress::Tables;
pub use crate::kernel::conntrack::Translation;
use crate::kernel::nftables::ManagedTable;
use crate::kernel::{DEVICE, EGRESS_IP_PRIORITIES, Item, Kernel, Protocol, Selector, conntrack};
use crate::model::error::During;
use crate::pods::plan::{Items, METRIC, rule};
use crate::{ClusterState, EgressIp, EgressNat, Error, Overlay};

const ANSWERS_PRIORITY: u32 = EGRESS_IP_PRIORITIES.start;
const ADDRESS_PRIORITY: u32 = ANSWERS_PRIORITY + 1;
const CALLS_PRIORITY: u32 = ANSWERS_PRIORITY + 2;
/// This table routes each address to the tunnel, because the kernel answers ARP only for what it routes to another link. Each block
/// has the table with this number plus its [`table::slot`].
const ADDRESS_TABLE: u32 = 94_000;

/// Keeps the routes and the table `inet berth-egress-ip` of the calling thread's namespace.
#[derive(Debug, Default)]
pub struct EgressRoutes {
    table: ManagedTable,
}

/// The claims, with what the cluster's state says about them.
#[derive(Debug)]
pub struct Plan<'a> {
    claims: &'a [EgressIp],
    /// The routes and rules to the other nodes' blocks.
    items: Items,
    /// The subnet of each claim's address.
    subnets: BTreeMap<IpAddr, IpNet>,
}

impl<'a> Plan<'a> {
    /// It asks the kernel nothing, so it can run under the overlay's lock.
    pub fn new(claims: &'a [EgressIp], state: &ClusterState, overlay: &Overlay) -> Self {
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
                for (node, ports) in &claim.other_ports {
                    let slot = table::slot(ports);
                    let table = ADDRESS_TABLE + slot;
                    let route = ids
                        .get(node)
                        .and_then(|id| overlay.route_through(*id, address, table));
                    items.extend(route);
                    items.insert(rule(
                        ANSWERS_PRIORITY,
                        table::selector(slot, address),
                        table,
                    ));
                }
            }
        }
        Self {
            claims,
            items,
            subnets,
        }
    }
}

impl EgressRoutes {
    /// Brings the kernel to the plan, also after another program has changed it. Blocks.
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
                        CALLS_PRIORITY,
                        table::selector(table::call_slot(place), address),
                        table,
                    ));
                    routed.insert(address);
                }
            }
        }
        let present = items(kernel)?;
        // One missing route must not hold up the other nodes' answers.
        let mut outcome = Ok(());
        for item in wanted.difference(&present) {
            outcome = outcome.and(kernel.add(item));
        }
        outcome = outcome.and(self.table.repair(table::of(plan.claims, &routed)));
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

/// Removes the routes, the rules and the table.
pub fn remove() -> Result<(), Error> {
    let kernel = &mut Kernel::open_as(Protocol::EgressIp)?;
    for item in items(kernel)? {
        kernel.remove(&item)?;
    }
    ManagedTable::remove([table::id()])
}

/// Ends the connections that have another source than new ones would get. `former`: the claims' addresses until now. Blocks.
pub fn end_outdated_connections(nat: &EgressNat, former: &[IpAddr]) -> Result<(), Error> {
    sweep(|connection| nat.is_outdated(connection, former))
}

/// Shows `visit` all tracked connections, and deletes those for which it returns true. Blocks.
pub fn sweep(mut visit: impl FnMut(&Translation) -> bool) -> Result<(), Error> {
    for is_ipv6 in [false, true] {
        conntrack::sweep(is_ipv6, &mut visit).during("read the tracked connections")?;
    }
    Ok(())
}

/// The router by which calls from this subnet leave. A link-local one is left out, because no node can pass its answers on.
pub fn router(subnet: IpNet) -> Result<Option<Hop>, Error> {
    let kernel = &mut Kernel::open_as(Protocol::Announce)?;
    let named = Tables::read(kernel)?.routers(subnet).into_iter();
    let defaults = kernel.default_ways().into_iter();
    let mut all = named
        .map(|router| (router.link, router.address))
        .chain(defaults.filter_map(|way| Some((way.link, way.gateway?))));
    let Some((link, via)) = all.find(|(_, via)| via.is_ipv6() == subnet.addr().is_ipv6()) else {
        return Ok(None);
    };
    let is_link_local = matches!(via, IpAddr::V6(via) if via.is_unicast_link_local());
    Ok(Hops::open()?.through(link, via).filter(|_| !is_link_local))
}
