//! Items as netlink messages, and back.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;
use netlink_packet_route::AddressFamily;
use netlink_packet_route::address::{AddressAttribute, AddressFlags, AddressMessage};
use netlink_packet_route::neighbour::{
    NeighbourAddress, NeighbourAttribute, NeighbourFlags, NeighbourMessage, NeighbourState,
};
use netlink_packet_route::route::{
    RouteAddress, RouteAttribute, RouteFlags, RouteMessage, RouteProtocol, RouteScope, RouteType,
};
use netlink_packet_route::rule::{RuleAction, RuleAttribute, RuleMessage};

use super::{Item, MAIN, MARK, Message, Selector};
use crate::Mac;

/// Marks routes, rules and proxy entries as Berth's: `ip route show table all proto 98`.
const OWN: RouteProtocol = RouteProtocol::Other(98);

pub fn family(is_ipv6: bool) -> AddressFamily {
    if is_ipv6 {
        AddressFamily::Inet6
    } else {
        AddressFamily::Inet
    }
}

fn bits(address: IpAddr) -> u8 {
    IpNet::from(address).prefix_len()
}

/// The ledger has made sure that it is unique; duplicate address detection would only cost a second.
pub fn host_address(link: u32, address: IpAddr) -> AddressMessage {
    let mut message = AddressMessage::default();
    message.header.family = family(address.is_ipv6());
    message.header.prefix_len = bits(address);
    message.header.index = link;
    let flags = AddressAttribute::Flags(AddressFlags::Nodad | AddressFlags::Noprefixroute);
    message.attributes = vec![
        AddressAttribute::Local(address),
        AddressAttribute::Address(address),
        flags,
    ];
    message
}

/// Without a MAC it is a proxy entry.
pub fn neighbour(link: u32, address: IpAddr, mac: Option<Mac>) -> NeighbourMessage {
    let mut message = NeighbourMessage::default();
    message.header.family = family(address.is_ipv6());
    message.header.ifindex = link;
    message.header.state = NeighbourState::Permanent;
    message
        .header
        .flags
        .set(NeighbourFlags::Proxy, mac.is_none());
    let destination = match address {
        IpAddr::V4(address) => NeighbourAddress::Inet(address),
        IpAddr::V6(address) => NeighbourAddress::Inet6(address),
    };
    let more = mac.map_or(NeighbourAttribute::Protocol(OWN), |mac| {
        NeighbourAttribute::LinkLayerAddress(mac.0.to_vec())
    });
    message.attributes = vec![NeighbourAttribute::Destination(destination), more];
    message
}

pub fn route(via: Option<IpAddr>, to: IpNet, link: u32, table: u32, metric: u32) -> RouteMessage {
    let mut message = RouteMessage::default();
    let header = &mut message.header;
    header.address_family = family(to.addr().is_ipv6());
    header.destination_prefix_length = to.prefix_len();
    header.protocol = OWN;
    header.kind = RouteType::Unicast;
    header.scope = via.map_or(RouteScope::Link, |_| RouteScope::Universe);
    header
        .flags
        .set(RouteFlags::Onlink, via.is_some_and(|via| via.is_ipv4()));
    message.attributes = vec![
        RouteAttribute::Destination(to.network().into()),
        RouteAttribute::Oif(link),
        RouteAttribute::Table(table),
        RouteAttribute::Priority(metric),
    ];
    message
        .attributes
        .extend(via.map(|via| RouteAttribute::Gateway(via.into())));
    message
}

pub fn rule(priority: u32, selector: Selector, table: u32) -> RuleMessage {
    let mut message = RuleMessage::default();
    let (header, attributes) = (&mut message.header, &mut message.attributes);
    header.action = RuleAction::ToTable;
    attributes.extend([
        RuleAttribute::Priority(priority),
        RuleAttribute::Table(table),
        RuleAttribute::Protocol(OWN),
    ]);
    match selector {
        Selector::From(address) => {
            (header.family, header.src_len) = (family(address.is_ipv6()), bits(address));
            attributes.push(RuleAttribute::Source(address));
        }
        Selector::All { is_ipv6 } => header.family = family(is_ipv6),
        Selector::Marked { is_ipv6 } => {
            header.family = family(is_ipv6);
            attributes.extend([RuleAttribute::FwMark(MARK), RuleAttribute::FwMask(MARK)]);
        }
    }
    message
}

pub fn read(message: Message) -> Option<(Item, bool)> {
    match message {
        Message::NewRoute(route) if route.header.kind == RouteType::Unicast => read_route(route),
        Message::NewRule(rule) => read_rule(rule),
        Message::NewNeighbour(neighbour) => read_neighbour(neighbour),
        _ => None,
    }
}

fn read_route(message: RouteMessage) -> Option<(Item, bool)> {
    let ip = |address| match address {
        RouteAddress::Inet(address) => Some(IpAddr::from(address)),
        RouteAddress::Inet6(address) => Some(IpAddr::from(address)),
        _ => None,
    };
    let mut to = match message.header.address_family {
        AddressFamily::Inet => IpAddr::from(Ipv4Addr::UNSPECIFIED),
        AddressFamily::Inet6 => IpAddr::from(Ipv6Addr::UNSPECIFIED),
        _ => return None,
    };
    let (mut via, mut link, mut table, mut metric) = (None, None, MAIN, 0);
    for attribute in message.attributes {
        match attribute {
            RouteAttribute::Destination(address) => to = ip(address)?,
            RouteAttribute::Gateway(address) => via = ip(address),
            RouteAttribute::Oif(index) => link = Some(index),
            RouteAttribute::Table(number) => table = number,
            RouteAttribute::Priority(number) => metric = number,
            _ => {}
        }
    }
    let to = IpNet::new(to, message.header.destination_prefix_length).ok()?;
    Some((
        Item::Route {
            via,
            to,
            link: link?,
            table,
            metric,
        },
        message.header.protocol == OWN,
    ))
}

/// Only Berth's: another's rule may select by more than [`Selector`] can say.
fn read_rule(message: RuleMessage) -> Option<(Item, bool)> {
    let is_ipv6 = message.header.family == AddressFamily::Inet6;
    let (mut selector, mut priority, mut table, mut is_own) = (None, 0, 0, false);
    for attribute in message.attributes {
        match attribute {
            RuleAttribute::Source(address) => selector = Some(Selector::From(address)),

            RuleAttribute::FwMark(MARK) => selector = Some(Selector::Marked { is_ipv6 }),
            RuleAttribute::Priority(number) => priority = number,
            RuleAttribute::Table(number) => table = number,
            RuleAttribute::Protocol(protocol) => is_own = protocol == OWN,
            _ => {}
        }
    }
    is_own.then_some((
        Item::Rule {
            priority,
            selector: selector.unwrap_or(Selector::All { is_ipv6 }),
            table,
        },
        true,
    ))
}

fn read_neighbour(message: NeighbourMessage) -> Option<(Item, bool)> {
    let (mut address, mut mac, mut is_own) = (None, None, false);
    for attribute in message.attributes {
        match attribute {
            NeighbourAttribute::Destination(NeighbourAddress::Inet(found)) => {
                address = Some(IpAddr::from(found))
            }
            NeighbourAttribute::Destination(NeighbourAddress::Inet6(found)) => {
                address = Some(IpAddr::from(found))
            }
            NeighbourAttribute::LinkLayerAddress(bytes) => mac = bytes.try_into().ok().map(Mac),
            NeighbourAttribute::Protocol(protocol) => is_own = protocol == OWN,
            _ => {}
        }
    }
    let (link, address) = (message.header.ifindex, address?);
    if message.header.flags.contains(NeighbourFlags::Proxy) {
        return Some((Item::Proxy { link, address }, is_own));
    }
    (message.header.state == NeighbourState::Permanent).then_some((
        Item::Neighbour {
            link,
            address,
            mac: mac?,
        },
        false,
    ))
}
