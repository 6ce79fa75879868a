//! Lists the destinations of all routes, in every routing table and both IP families.

use ipnet::IpNet;
use netlink_packet_core::NLM_F_DUMP;
use netlink_packet_route::route::RouteMessage;

use super::message::family;
use super::netlink::{HEADER_BYTES, find};
use super::paths::{self, Paths};
use super::{Kernel, Message, Protocol, as_route, decode, encode, from_octets};
use crate::model::error::{During, Error};

/// The size of `struct rtmsg`, and the offsets of two of its fields.
const ROUTE_HEADER_BYTES: usize = 12;
const LENGTH_OFFSET: usize = 1;
const PROTOCOL_OFFSET: usize = 5;
const RTA_DST: u16 = 1;
/// The route protocol number `RTPROT_STATIC`. Higher numbers identify routes that a daemon has
/// added.
const STATIC: u8 = 4;

/// A partly decoded route: only its destination and protocol have been read. The next hops are
/// decoded on demand, because a node can have a million routes and most callers need only a few of
/// them.
pub struct ListedRoute<'a> {
    pub to: IpNet,
    protocol: u8,
    message: &'a [u8],
}

impl<'a> ListedRoute<'a> {
    /// Parses a route's netlink message. Returns `None` for a default route, which has no
    /// destination.
    fn read(message: &'a [u8]) -> Option<Self> {
        let body = message.get(HEADER_BYTES..)?;
        let (header, attributes) = body.split_first_chunk::<ROUTE_HEADER_BYTES>()?;
        let address = from_octets(find(attributes, &[RTA_DST])?)?;
        Some(Self {
            to: IpNet::new(address, header[LENGTH_OFFSET]).ok()?,
            protocol: header[PROTOCOL_OFFSET],
            message,
        })
    }

    pub fn is_berths(&self) -> bool {
        (Protocol::EgressIp as u8..=Protocol::Pods as u8).contains(&self.protocol)
    }

    /// Returns true if this is one of Berth's routes to pods or to a pod subnet.
    pub fn is_berths_route_to_pods(&self) -> bool {
        [Protocol::Overlay as u8, Protocol::Pods as u8].contains(&self.protocol)
    }

    /// Returns true if a daemon has learned the route, for example by BGP, OSPF or DHCP.
    pub fn is_learned(&self) -> bool {
        self.protocol > STATIC
    }

    /// Decodes the route's table and next hops.
    pub fn paths(&self) -> Option<Paths> {
        paths::read(&as_route(decode(self.message)?)?)
    }
}

impl Kernel {
    /// Calls `visit` for every route except the default routes. A route may be visited twice.
    pub fn visit_routes(&mut self, mut visit: impl FnMut(&ListedRoute<'_>)) -> Result<(), Error> {
        for is_ipv6 in [false, true] {
            let mut question = RouteMessage::default();
            question.header.address_family = family(is_ipv6);
            let request = encode(Message::GetRoute(question), NLM_F_DUMP);
            let listed = self.socket.exchange(&request, |message| {
                visit(&ListedRoute::read(message)?);
                None::<()>
            });
            listed.during("list the node's routes")?;
        }
        Ok(())
    }
}
