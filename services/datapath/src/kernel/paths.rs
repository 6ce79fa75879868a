//! Reads and writes routes that can have any number of next hops.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;
use netlink_packet_core::{NLM_F_CREATE, NLM_F_REPLACE};
use netlink_packet_route::route::{
    RouteAttribute, RouteFlags, RouteMessage, RouteNextHop, RouteNextHopFlags, RouteScope,
    RouteType, RouteVia,
};

use super::foreign::{OWN, table, unspecified};
use super::message::{any_route, ip, protocol};
use super::{GUARD_MARK, Kernel, MAIN, Message};
use crate::model::error::{During, Error};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NextHop {
    pub link: u32,
    /// The gateway, or `None` if the destination is directly connected.
    pub gateway: Option<IpAddr>,
}

pub type NextHops = BTreeSet<NextHop>;

/// A route with all of its next hops.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Paths {
    pub table: u32,
    pub to: IpNet,
    /// The route's next hops. An empty set means that the route forwards nothing. Berth writes such
    /// a route as a `throw`, which passes the packet on to the next routing rule.
    pub hops: NextHops,
}

/// The source address and input interface of a forwarded packet, for a route lookup.
#[derive(Clone, Copy, Debug)]
pub struct Origin {
    pub address: IpAddr,
    pub link: u32,
}

impl Kernel {
    /// Returns the routes that have this socket's routing protocol number.
    pub fn own_paths(&mut self) -> Result<Vec<Paths>, Error> {
        let own = protocol(self.protocol);
        let mut question = RouteMessage::default();
        question.header.protocol = own;
        self.dump_routes(question, |route| {
            read(&route).filter(|_| route.header.protocol == own)
        })
    }

    /// Returns the routes in the main table that are not Berth's and for which `keep` returns true.
    pub fn main_paths(
        &mut self,
        mut keep: impl FnMut(&Paths) -> bool,
    ) -> Result<Vec<Paths>, Error> {
        let mut question = RouteMessage::default();
        question.attributes = vec![RouteAttribute::Table(MAIN)];
        self.dump_routes(question, |route| {
            let is_own = OWN.map(protocol).contains(&route.header.protocol);
            read(&route).filter(|paths| !is_own && keep(paths))
        })
    }

    /// Looks up the route that a packet to `to` would take, without sending one. If `origin` is
    /// `None`, the lookup is for a packet sent by the node itself.
    pub fn paths_to(&mut self, to: IpAddr, origin: Option<Origin>) -> Option<Paths> {
        let mut question = RouteMessage::default();
        question.header.flags = RouteFlags::FibMatch | RouteFlags::LookupTable;
        if to.is_ipv6() {
            // An IPv6 lookup rejects this flag, and always reports the route's table anyway.
            question.header.flags.remove(RouteFlags::LookupTable);
        }
        if let Some(Origin { address, link }) = origin {
            question.header.source_prefix_length = IpNet::from(address).prefix_len();
            question.attributes.extend([
                RouteAttribute::Source(address.into()),
                RouteAttribute::Iif(link),
                // Without this mark, the lookup would fail for an isolated pod.
                RouteAttribute::Mark(GUARD_MARK),
            ]);
        }
        read(&self.get_route(to, question)?)
    }

    /// Adds a route, or atomically replaces all next hops of an existing one.
    pub fn set_paths(&mut self, paths: &Paths) -> Result<(), Error> {
        let Paths { table, to, hops } = paths;
        let mut route = any_route(*to, *table, self.protocol);
        route.header.scope = RouteScope::Universe;
        if hops.is_empty() {
            route.header.kind = RouteType::Throw;
        } else {
            route
                .attributes
                .push(RouteAttribute::MultiPath(hops.iter().map(encode).collect()));
        }
        self.send_request(Message::NewRoute(route), NLM_F_CREATE | NLM_F_REPLACE)
            .map(drop)
            .during(format_args!("add route {to} table {table}"))
    }

    pub fn remove_paths(&mut self, Paths { table, to, .. }: &Paths) -> Result<(), Error> {
        let mut route = any_route(*to, *table, self.protocol);
        route.header.kind = RouteType::Unspec;
        self.delete(
            Message::DelRoute(route),
            format_args!("route {to} table {table}"),
        )
    }
}

/// Encodes a next hop. A gateway gets the `onlink` flag, because the node may have no address in
/// the gateway's network.
fn encode(hop: &NextHop) -> RouteNextHop {
    let mut encoded = RouteNextHop::default();
    encoded.interface_index = hop.link;
    if let Some(gateway) = hop.gateway {
        encoded.flags = RouteNextHopFlags::Onlink;
        encoded.attributes = vec![RouteAttribute::Gateway(gateway.into())];
    }
    encoded
}

pub(super) fn read(route: &RouteMessage) -> Option<Paths> {
    let mut to = unspecified(route.header.address_family)?;
    let mut hops = NextHops::new();
    for attribute in &route.attributes {
        match attribute {
            RouteAttribute::Destination(address) => to = ip(address.clone())?,
            RouteAttribute::Oif(link) => hops.extend([read_hop(*link, &route.attributes)]),
            RouteAttribute::MultiPath(all) => {
                hops.extend(
                    all.iter()
                        .map(|hop| read_hop(hop.interface_index, &hop.attributes)),
                );
            }
            _ => {}
        }
    }
    if route.header.kind != RouteType::Unicast {
        hops.clear();
    }
    Some(Paths {
        table: table(route),
        to: IpNet::new(to, route.header.destination_prefix_length).ok()?,
        hops,
    })
}

fn read_hop(link: u32, attributes: &[RouteAttribute]) -> NextHop {
    let gateway = attributes.iter().find_map(|attribute| match attribute {
        RouteAttribute::Gateway(address) => ip(address.clone()),
        RouteAttribute::Via(RouteVia::Inet6(address)) => Some((*address).into()),
        _ => None,
    });
    NextHop { link, gateway }
}
