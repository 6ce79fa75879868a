//! Finds local addresses, routes and routing rules that may intercept packets for a Service.

use ipnet::IpNet;
use netlink_packet_route::route::{RouteAddress, RouteAttribute, RouteMessage, RouteType};
use netlink_packet_route::rule::{RuleAttribute, RuleMessage};

use super::foreign::LOCAL_TABLE;
use super::{Kernel, Message, Protocol};
use crate::Error;

/// The routing protocols whose routes are normal in a pod: `RTPROT_REDIRECT`, `RTPROT_KERNEL`,
/// `RTPROT_RA`, and Berth's own.
const EXPECTED_PROTOCOLS: [u8; 4] = [1, 2, 9, Protocol::Pods as u8];

impl Kernel {
    /// Returns the destinations that this namespace delivers locally: its own addresses, and routes
    /// of type `local`. Those on the interface `except` are left out.
    pub fn local_networks(&mut self, except: Option<u32>) -> Result<Vec<IpNet>, Error> {
        let mut question = RouteMessage::default();
        question.attributes = vec![RouteAttribute::Table(LOCAL_TABLE)];
        self.dump_routes(question, |route| local_network(route, except))
    }

    /// Returns true if another program has added a route or a routing rule to this namespace. The
    /// kernel's three default rules do not count. Use this only in pods, because it lists all
    /// routes.
    pub fn has_foreign_routing(&mut self) -> Result<bool, Error> {
        let is_added =
            |attribute: &RuleAttribute| matches!(attribute, RuleAttribute::Priority(1..32_766));
        let is_foreign = |message| match message {
            Message::NewRoute(route) => !EXPECTED_PROTOCOLS.contains(&route.header.protocol.into()),
            Message::NewRule(rule) => rule.attributes.iter().any(is_added),
            _ => false,
        };
        for question in [
            Message::GetRule(RuleMessage::default()),
            Message::GetRoute(RouteMessage::default()),
        ] {
            if !self
                .dump(question, |message| is_foreign(message).then_some(()))?
                .is_empty()
            {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Returns the destination of a `local` route. Returns `None` for loopback and IPv6 link-local
/// addresses, which every namespace has.
fn local_network(route: RouteMessage, except: Option<u32>) -> Option<IpNet> {
    let mut address = None;
    for attribute in route.attributes {
        match attribute {
            RouteAttribute::Oif(link) if Some(link) == except => return None,
            RouteAttribute::Destination(RouteAddress::Inet(destination)) => {
                address = Some(destination.into())
            }
            RouteAttribute::Destination(RouteAddress::Inet6(destination))
                if !destination.is_unicast_link_local() =>
            {
                address = Some(destination.into())
            }
            _ => {}
        }
    }
    let network = IpNet::new(address?, route.header.destination_prefix_length).ok()?;
    (route.header.kind == RouteType::Local && !network.addr().is_loopback()).then_some(network)
}
