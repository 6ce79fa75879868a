//! Reads the node's own routes, addresses and neighbours from the kernel.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;

use crate::features::announce::routed_addresses;
use crate::kernel::paths::{NextHops, Paths};
use crate::kernel::{FAR_AWAY, IPVS_LINK, Kernel};
use crate::{Error, Host, Mac, Settings, Uplink};

/// The maximum number of routes with a gateway to read from the main table. The limit is needed
/// because a node may have the full Internet routing table.
const GATEWAY_ROUTES_MAX: usize = 4_096;

/// A snapshot of the node's routes, addresses and neighbours.
#[derive(Debug, Default)]
pub struct Routing {
    /// The routes that other programs have put into the main table, except the default routes.
    pub routes: Vec<Paths>,
    /// The next hops of the default route: IPv4 at index 0 and IPv6 at index 1.
    pub defaults: [NextHops; 2],
    /// The index of the uplink interface. It is `None` if there is no uplink, or if the uplink does
    /// not use ARP, as with a VPN.
    pub uplink: Option<u32>,
    /// The node's addresses, each with the index of its interface. The copies of these addresses on
    /// Berth's own interfaces are left out.
    pub addresses: Vec<(u32, IpAddr)>,
    /// Maps interface indexes to names, for the interfaces that have an address or a default route.
    pub names: BTreeMap<u32, String>,
    pub pods: BTreeSet<IpAddr>,
    /// The IP and MAC addresses in the neighbour caches of the interfaces in `names`.
    pub neighbours: Vec<(IpAddr, Mac)>,
}

impl Routing {
    pub fn read(host: &Host, kernel: &mut Kernel, settings: &Settings) -> Result<Self, Error> {
        let uplink = Uplink::choose(kernel, settings, settings.uplink.as_deref()).ok();
        let addresses = host.addresses()?;
        let mut routing = Self {
            routes: read_routes(kernel)?,
            defaults: FAR_AWAY.map(|far| {
                kernel
                    .paths_to(far, None)
                    .map(|route| route.hops)
                    .unwrap_or_default()
            }),
            uplink: uplink
                .filter(|uplink| !uplink.link.lacks_arp)
                .map(|uplink| uplink.link.index),
            addresses: addresses
                .iter()
                .map(|(link, own)| (*link, own.addr()))
                .collect(),
            names: BTreeMap::new(),
            pods: routed_addresses()?,
            neighbours: Vec::new(),
        };
        let mut links = BTreeSet::from_iter(routing.addresses.iter().map(|(link, _)| *link));
        links.extend(routing.defaults.iter().flatten().map(|hop| hop.link));
        for index in links {
            let link = kernel
                .link_at(index)?
                .filter(|link| !link.is_berths() && link.name != IPVS_LINK);
            routing.names.extend(link.map(|link| (index, link.name)));
        }
        routing
            .addresses
            .retain(|(link, _)| routing.names.contains_key(link));
        for &link in routing.names.keys() {
            routing.neighbours.extend(kernel.cached_macs(link)?);
        }
        Ok(routing)
    }

    pub fn default_hops(&self, like: IpAddr) -> &NextHops {
        &self.defaults[usize::from(like.is_ipv6())]
    }

    /// Returns the next hops of the node's best route to `address`. The result is empty if the
    /// address belongs to the node itself.
    pub fn hops_to(&self, address: IpAddr) -> NextHops {
        if address.is_loopback() || self.has_address_in(address.into()) {
            return NextHops::new();
        }
        // Choose the longest matching prefix. Among routes with the same prefix, the kernel lists
        // the best one first. `max_by_key` returns the last maximum, so iterate in reverse.
        let routes = self
            .routes
            .iter()
            .rev()
            .filter(|route| route.to.contains(&address));
        let best = routes.max_by_key(|route| route.to.prefix_len());
        best.map_or(self.default_hops(address), |route| &route.hops)
            .clone()
    }

    /// Returns the index of the interface to which `address` is directly connected, or `None` if it
    /// is not directly connected.
    pub fn link_of(&self, address: IpAddr) -> Option<u32> {
        let hop = self.hops_to(address).pop_first()?;
        hop.gateway.is_none().then_some(hop.link)
    }

    pub fn has_address_in(&self, subnet: IpNet) -> bool {
        self.addresses.iter().any(|(_, own)| subnet.contains(own))
    }

    pub fn pods_in(&self, subnet: IpNet) -> impl Iterator<Item = IpAddr> {
        self.pods
            .range(subnet.network()..=subnet.broadcast())
            .copied()
    }
}

pub fn is_link_local(address: IpAddr) -> bool {
    matches!(address, IpAddr::V6(address) if address.is_unicast_link_local())
}

pub fn has_gateway(route: &Paths) -> bool {
    route.hops.iter().any(|hop| hop.gateway.is_some())
}

fn read_routes(kernel: &mut Kernel) -> Result<Vec<Paths>, Error> {
    let mut count = 0;
    kernel.main_paths(|route| {
        count += usize::from(has_gateway(route));
        route.to.prefix_len() > 0
            && !is_link_local(route.to.addr())
            && (count <= GATEWAY_ROUTES_MAX || !has_gateway(route))
    })
}
