//! Finds local addresses, routes and rules that may take a Service's packets.

use ipnet::IpNet;
use netlink_packet_route::route::{RouteAddress, RouteAttribute, RouteMessage, RouteType};
use netlink_packet_route::rule::{RuleAttribute, RuleMessage};

use super::foreign::LOCAL_TABLE;
use super::{Kernel, Message, Protocol};
use crate::Error;

/// RTPROT_REDIRECT, RTPROT_KERNEL, RTPROT_RA, and Berth's own.
const EXPECTED_PROTOCOLS: [u8; 4] = [1, 2, 9, Protocol::Pods as u8];

impl Kernel {
    /// What the namespace delivers to itself, except by this link: its addresses, and routes of type `local`.
    pub fn local_networks(&mut self, except: Option<u32>) -> Result<Vec<IpNet>, Error> {
        let mut question = RouteMessage::default();
        question.attributes = vec![RouteAttribute::Table(LOCAL_TABLE)];
        self.dump_routes(question, |route| local_network(route, except))
    }

    /// Whether it has a rule beside the kernel's three, or another program's route. For pods: it lists all routes.
    pub fn has_foreign_routing(&mut self) -> Result<bool, Error> {
        let is_added = |one: &RuleAttribute| matches!(one, RuleAttribute::Priority(1..32_766));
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
                .dump(question, |one| is_foreign(one).then_some(()))?
                .is_empty()
            {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// None for loopback and IPv6's link-local addresses, which every namespace has.
fn local_network(route: RouteMessage, except: Option<u32>) -> Option<IpNet> {
    let mut address = None;
    for attribute in route.attributes {
        match attribute {
            RouteAttribute::Oif(link) if Some(link) == except => return None,
            RouteAttribute::Destination(RouteAddress::Inet(one)) => address = Some(one.into()),
            RouteAttribute::Destination(RouteAddress::Inet6(one))
                if !one.is_unicast_link_local() =>
            {
                address = Some(one.into())
            }
            _ => {}
        }
    }
    let network = IpNet::new(address?, route.header.destination_prefix_length).ok()?;
    (route.header.kind == RouteType::Local && !network.addr().is_loopback()).then_some(network)
}
