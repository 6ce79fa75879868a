//! Finds the node's own addresses and its directly connected networks.
//!
//! An egress claim gives selected pods a fixed source address. Connections to the addresses and
//! networks found here are exempt, and do not get that source address.

use std::collections::BTreeSet;
use std::net::IpAddr;

use berth_address::egress::subtract;
use ipnet::IpNet;

use crate::kernel::paths::Paths;
use crate::kernel::{IPVS_LINK, Kernel, Link};
use crate::pods::egress_nat::is_link_local;
use crate::{Error, Host, Settings, Uplink};

/// To learn which route the kernel uses for a network, we query the route to some of the network's
/// addresses. We try up to this many from each end of the network. A single address is not enough,
/// because it might have a more specific route of its own.
const SAMPLES: usize = 8;

/// The node's links that have an address, except Berth's own and kube-proxy's.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeLinks {
    links: Vec<NodeLink>,
    /// The name of the node's main network interface.
    uplink: String,
    uplink_addresses: Vec<IpAddr>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct NodeLink {
    name: String,
    addresses: Vec<IpAddr>,
    /// The hosts that the node reaches on this link without a gateway.
    connected: Vec<IpNet>,
}

impl NodeLinks {
    /// Reads the links of the calling thread's network namespace. The call blocks.
    pub fn read(host: &Host, settings: &Settings) -> Result<Self, Error> {
        let uplink = Uplink::find(settings)?;
        let addresses = host.addresses()?;
        let all = host.links()?;
        let mut own = Vec::new();
        for link in all.iter() {
            let on_link = addresses.iter().filter(|(index, _)| *index == link.index);
            let mut networks = Vec::from_iter(on_link.map(|(_, network)| *network));
            networks.retain(|network| !is_link_local(network.addr()));
            if !networks.is_empty() && !link.is_berths() && link.name != IPVS_LINK {
                own.push((link, networks));
            }
        }
        // Routes are needed only for secondary links. Most nodes have just the main interface, so
        // they can skip reading the routes.
        let kernel = &mut Kernel::open()?;
        let routes = if own.len() > 1 {
            read_routes(kernel, &own)?
        } else {
            Vec::new()
        };
        let links = own.iter().map(|(link, networks)| NodeLink {
            name: link.name.clone(),
            addresses: networks.iter().map(IpNet::addr).collect(),
            connected: connected(link, networks, &routes, |to, part| {
                is_bypassed(kernel, &own, to, part)
            }),
        });
        Ok(Self {
            links: links.collect(),
            uplink: uplink.name().to_owned(),
            uplink_addresses: uplink.addresses,
        })
    }

    /// Returns the node's addresses, grouped by link. Links with fewer addresses come first. So if
    /// the caller truncates the list, the links with the most addresses are cut first.
    pub fn addresses(&self) -> Vec<IpAddr> {
        let mut links = Vec::from_iter(&self.links);
        links.sort_by_key(|link| link.addresses.len());
        let addresses = links.into_iter().flat_map(|link| &link.addresses);
        addresses.copied().collect()
    }

    /// Returns the networks that are directly connected to the node's secondary links.
    ///
    /// The main interface (the uplink) and `interface` are skipped. So is any link whose networks
    /// contain an address of the uplink, or an address in `neighbours`. The caller passes the
    /// egress claim's addresses, routers and BGP peers as `neighbours`.
    pub fn other_networks(&self, interface: Option<&str>, neighbours: &[IpAddr]) -> Vec<IpNet> {
        let is_other = |link: &&NodeLink| {
            let mut hosts = neighbours.iter().chain(&self.uplink_addresses);
            link.name != self.uplink
                && Some(link.name.as_str()) != interface
                && !hosts.any(|host| link.connected.iter().any(|network| network.contains(host)))
        };
        let others = self.links.iter().filter(is_other);
        IpNet::aggregate(&others.flat_map(|link| &link.connected).copied().collect())
    }
}

/// Reads the routes that matter for `links` from the main routing table. These are the routes to
/// the links' directly connected networks, and any more specific routes inside those networks. A
/// node can have a million routes, so all others are discarded while reading.
fn read_routes(kernel: &mut Kernel, links: &[(&Link, Vec<IpNet>)]) -> Result<Vec<Paths>, Error> {
    // Ignore the routes to the node's own addresses. The kernel adds such a route for an IPv6 /128
    // address, and it would look like a directly connected network.
    let addresses = links.iter().flat_map(|(_, networks)| networks);
    let own = BTreeSet::from_iter(addresses.map(|network| IpNet::from(network.addr())));
    let direct = kernel.main_paths(|route| {
        let mut links = links.iter();
        !own.contains(&route.to) && links.any(|(link, networks)| is_direct(route, link, networks))
    })?;
    let networks = IpNet::aggregate(&direct.iter().map(|route| route.to).collect());
    kernel.main_paths(|route| {
        !own.contains(&route.to) && networks.iter().any(|network| network.contains(&route.to))
    })
}

/// Returns true if the route leads to a network that is directly connected to `link`. `networks`
/// holds the link's addresses with their prefix lengths.
fn is_direct(route: &Paths, link: &Link, networks: &[IpNet]) -> bool {
    let mut hops = route.hops.iter();
    // A VPN's routes have no gateway even if they lead to remote networks. So on a link without
    // ARP, such as a VPN tunnel, only the network of the link's own address is directly connected.
    hops.any(|hop| hop.link == link.index)
        && route.hops.iter().all(|hop| hop.gateway.is_none())
        && route.to.prefix_len() > 0
        && !is_link_local(route.to.addr())
        && (!link.lacks_arp || networks.iter().any(|own| own.trunc() == route.to))
}

/// Returns true if traffic to `part` bypasses the direct route to the network `to`. `part` is an
/// address range inside that network. The kernel bypasses the route if another route has a lower
/// metric. It can also ignore the route because the link has no carrier.
fn is_bypassed(kernel: &mut Kernel, links: &[(&Link, Vec<IpNet>)], to: IpNet, part: IpNet) -> bool {
    let hosts = part.hosts();
    let samples = hosts.take(SAMPLES).chain(hosts.rev().take(SAMPLES));
    let mut routes = samples.filter_map(|host| kernel.paths_to(host, None));
    // Skip sampled addresses that have a more specific route, such as the node's own address. They
    // do not show which route the rest of the network uses.
    let chosen = routes.find(|route| route.to.prefix_len() <= to.prefix_len());
    chosen.is_some_and(|route| {
        let mut links = links.iter();
        route.to != to || !links.any(|(link, networks)| is_direct(&route, link, networks))
    })
}

/// Returns the address ranges that the node reaches on `link` without a gateway.
///
/// This starts with the networks of the link's direct routes, and subtracts the ranges that have a
/// more specific route elsewhere. It then drops each remaining range for which
/// `is_bypassed(network, range)` returns true.
fn connected(
    link: &Link,
    networks: &[IpNet],
    routes: &[Paths],
    mut is_bypassed: impl FnMut(IpNet, IpNet) -> bool,
) -> Vec<IpNet> {
    let (direct, others): (Vec<_>, Vec<_>) = routes
        .iter()
        .partition(|route| is_direct(route, link, networks));
    let parts = direct.iter().flat_map(|route| {
        let inside = others.iter().map(|other| other.to);
        let narrower = inside.filter(|to| to.prefix_len() > route.to.prefix_len());
        let mut parts = subtract(&[route.to], &Vec::from_iter(narrower));
        parts.retain(|part| !is_bypassed(route.to, *part));
        parts
    });
    IpNet::aggregate(&parts.collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kernel::paths::NextHop;
    use crate::tests::parse;

    fn route(to: &str, link: u32, gateway: Option<&str>) -> Paths {
        let gateway = gateway.map(parse);
        Paths {
            table: crate::kernel::MAIN,
            to: parse(to),
            hops: [NextHop { link, gateway }].into(),
        }
    }

    /// Promise: hosts behind a gateway or behind the far end of a VPN are not connected, even if
    /// they are within a connected network. The same routes on an Ethernet link are (control).
    #[test]
    fn hosts_behind_a_gateway_are_not_connected() {
        let routes = [
            route("0.0.0.0/0", 2, None),
            route("10.20.0.0/24", 2, None),
            route("10.20.0.128/25", 2, Some("10.20.0.1")),
            route("10.30.0.0/24", 2, None),
            route("10.40.0.0/24", 3, None),
        ];
        let found = |lacks_arp| {
            let link = Link {
                index: 2,
                lacks_arp,
                ..Link::default()
            };
            connected(&link, &[parse("10.20.0.11/24")], &routes, |_, _| false)
        };
        assert_eq!(found(true), ["10.20.0.0/25"].map(parse::<IpNet>));
        let on_ethernet = ["10.20.0.0/25", "10.30.0.0/24"];
        assert_eq!(found(false), on_ethernet.map(parse::<IpNet>));
    }

    /// Promise: the uplink, a second card in the uplink's network, and a link with the claim's
    /// address, router or interface name do not count as other links.
    #[test]
    fn the_claims_links_do_not_count_as_other_links() {
        let link = |name: &str, network: &str| NodeLink {
            name: name.into(),
            addresses: Vec::new(),
            connected: vec![parse(network)],
        };
        let links = NodeLinks {
            links: vec![
                link("eth0", "192.168.50.0/24"),
                link("wlan0", "192.168.50.0/24"),
                link("eth1", "10.20.0.0/24"),
            ],
            uplink: "eth0".into(),
            uplink_addresses: vec![parse("192.168.50.11")],
        };
        let storage = [parse::<IpNet>("10.20.0.0/24")];
        assert_eq!(links.other_networks(None, &[parse("203.0.113.9")]), storage);
        assert_eq!(links.other_networks(None, &[parse("10.20.0.130")]), []);
        assert_eq!(links.other_networks(Some("eth1"), &[]), []);
    }
}
