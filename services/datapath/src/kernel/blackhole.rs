//! Adds, lists and removes blackhole routes. They are not tied to an interface, so they survive
//! when an interface goes down or is removed.

use ipnet::IpNet;
use netlink_packet_core::{NLM_F_CREATE, NLM_F_REPLACE};
use netlink_packet_route::route::{RouteAttribute, RouteMessage, RouteScope, RouteType};

use super::message::{any_route, family, ip, protocol};
use super::{Kernel, MAIN, Message, Protocol};
use crate::model::error::{During, Error};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Blackhole {
    pub table: u32,
    pub to: IpNet,
    pub metric: u32,
}

impl Kernel {
    /// Returns the blackhole routes that have this socket's routing protocol number, from the given
    /// table or from all tables.
    pub fn blackholes(&mut self, table: Option<u32>) -> Result<Vec<Blackhole>, Error> {
        let own = protocol(self.protocol);
        let mut all = Vec::new();
        for is_ipv6 in [false, true] {
            let mut question = RouteMessage::default();
            question.header.address_family = family(is_ipv6);
            question.header.protocol = own;
            question.attributes.extend(table.map(RouteAttribute::Table));
            all.extend(
                self.dump(Message::GetRoute(question), |message| match message {
                    Message::NewRoute(route) if route.header.protocol == own => read(route),
                    _ => None,
                })?,
            );
        }
        Ok(all)
    }

    pub fn add_blackhole(&mut self, route: &Blackhole) -> Result<(), Error> {
        let added = self.send_request(
            Message::NewRoute(encode(route, self.protocol)),
            NLM_F_CREATE | NLM_F_REPLACE,
        );
        added
            .map(drop)
            .during(format_args!("add route {} table {}", route.to, route.table))
    }

    pub fn remove_blackhole(&mut self, route: &Blackhole) -> Result<(), Error> {
        let message = Message::DelRoute(encode(route, self.protocol));
        self.delete(
            message,
            format_args!("route {} table {}", route.to, route.table),
        )
    }
}

fn encode(route: &Blackhole, own: Protocol) -> RouteMessage {
    let mut message = any_route(route.to, route.table, own);
    message.header.kind = RouteType::BlackHole;
    message.header.scope = RouteScope::Universe;
    message
        .attributes
        .push(RouteAttribute::Priority(route.metric));
    message
}

fn read(message: RouteMessage) -> Option<Blackhole> {
    let mut to = None;
    let mut table = MAIN;
    let mut metric = 0;
    for attribute in message.attributes {
        match attribute {
            RouteAttribute::Destination(address) => to = ip(address),
            RouteAttribute::Table(number) => table = number,
            RouteAttribute::Priority(number) => metric = number,
            _ => {}
        }
    }
    let to = IpNet::new(to?, message.header.destination_prefix_length).ok()?;
    (message.header.kind == RouteType::BlackHole).then_some(Blackhole { table, to, metric })
}
