//! Converts routes, rules and other [`Item`] values to and from netlink messages.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;
use netlink_packet_route::AddressFamily;
use netlink_packet_route::address::{AddressAttribute, AddressFlags, AddressMessage, AddressScope};
use netlink_packet_route::neighbour::{
    NeighbourAddress, NeighbourAttribute, NeighbourFlags, NeighbourMessage, NeighbourState,
};
use netlink_packet_route::route::{
    RouteAddress, RouteAttribute, RouteFlags, RouteMessage, RouteProtocol, RouteScope, RouteType,
    RouteVia,
};
use netlink_packet_route::rule::{RuleAction, RuleAttribute, RuleMessage};

use super::foreign::unspecified;
use super::{
    EGRESS_IP_PRIORITIES, Item, LinkName, MAIN, Mark, Message, Protocol, SOURCE_TABLES, Selector,
};
use crate::model::attachment::Mac;

pub fn family(is_ipv6: bool) -> AddressFamily {
    if is_ipv6 {
        AddressFamily::Inet6
    } else {
        AddressFamily::Inet
    }
}

pub fn protocol(own: Protocol) -> RouteProtocol {
    RouteProtocol::from(own as u8)
}

/// Returns the routing protocol number with which the feature `own` tags its routing rules.
///
/// When systemd-networkd restarts, it deletes all rules whose protocol is not `kernel`. So several
/// features use that protocol instead of their own number, and recognise their rules in other ways:
/// - The overlay's rules have a priority from 970 to 979, or use table 97000 or 97001.
/// - The rules for announced subnets use a table in [`SOURCE_TABLES`].
/// - The rules for egress claims have their own range of priorities.
fn rule_protocol(own: Protocol) -> RouteProtocol {
    match own {
        Protocol::Announce | Protocol::Overlay | Protocol::EgressIp => RouteProtocol::Kernel,
        Protocol::Pods | Protocol::Export => protocol(own),
        Protocol::Terway => RouteProtocol::Unspec,
    }
}

pub fn ip(address: RouteAddress) -> Option<IpAddr> {
    match address {
        RouteAddress::Inet(address) => Some(address.into()),
        RouteAddress::Inet6(address) => Some(address.into()),
        _ => None,
    }
}

/// Builds the netlink message that adds or removes `item`. Returns `None` for sysctls and for an
/// interface's MTU and up state.
pub fn encode(item: &Item, own: Protocol, adds: bool) -> Option<Message> {
    use Message::*;
    fn either<T>(adds: bool, [add, remove]: [fn(T) -> Message; 2], body: T) -> Option<Message> {
        Some(if adds { add(body) } else { remove(body) })
    }
    let neighbours = [NewNeighbour, DelNeighbour];
    match *item {
        Item::Setting { .. } | Item::Mtu { .. } | Item::Up { .. } => None,
        Item::Address { link, address: ip } => {
            either(adds, [NewAddress, DelAddress], address(link, ip.into()))
        }
        Item::Fdb { link, mac, node } => {
            let mut entry = neighbour(link, node, link_layer(mac));
            entry.header.family = AddressFamily::Bridge;
            entry.header.flags = NeighbourFlags::Own;
            either(adds, neighbours, entry)
        }
        Item::Neighbour { link, address, mac } => {
            either(adds, neighbours, neighbour(link, address, link_layer(mac)))
        }
        Item::Proxy { link, address } => {
            let mut entry = neighbour(link, address, NeighbourAttribute::Protocol(protocol(own)));
            entry.header.flags = NeighbourFlags::Proxy;
            either(adds, neighbours, entry)
        }
        Item::Route {
            via,
            to,
            link,
            table,
            metric,
        } => {
            let mut route = through(any_route(to, table, own), via, link);
            route.attributes.push(RouteAttribute::Priority(metric));
            either(adds, [NewRoute, DelRoute], route)
        }
        Item::Unreachable { to, metric } => {
            let mut route = any_route(to, MAIN, own);
            route.header.kind = RouteType::Unreachable;
            route.header.scope = RouteScope::Universe;
            route.attributes.push(RouteAttribute::Priority(metric));
            either(adds, [NewRoute, DelRoute], route)
        }
        Item::Rule {
            priority,
            selector,
            table,
        } => either(
            adds,
            [NewRule, DelRule],
            rule(priority, selector, table, own),
        ),
    }
}

/// Builds the netlink message for an address. Duplicate address detection is disabled, because it
/// would take a second and Berth's servers already guarantee that the address is unique.
pub fn address(link: u32, network: IpNet) -> AddressMessage {
    let address = network.addr();
    let mut message = AddressMessage::default();
    message.header.family = family(address.is_ipv6());
    message.header.prefix_len = network.prefix_len();
    message.header.index = link;
    if matches!(address, IpAddr::V4(address) if address.is_link_local()) {
        // Use host scope for the link-local address that pods use as their gateway. The node must
        // reply to ARP requests for that address, but must never choose it as a source address.
        message.header.scope = AddressScope::Host;
    }
    message.attributes = vec![
        AddressAttribute::Local(address),
        AddressAttribute::Address(address),
        AddressAttribute::Flags(AddressFlags::Nodad | AddressFlags::Noprefixroute),
    ];
    message
}

fn link_layer(mac: Mac) -> NeighbourAttribute {
    NeighbourAttribute::LinkLayerAddress(mac.0.to_vec())
}

fn neighbour(link: u32, address: IpAddr, more: NeighbourAttribute) -> NeighbourMessage {
    let mut message = NeighbourMessage::default();
    message.header.family = family(address.is_ipv6());
    message.header.ifindex = link;
    message.header.state = NeighbourState::Permanent;
    let destination = match address {
        IpAddr::V4(address) => NeighbourAddress::Inet(address),
        IpAddr::V6(address) => NeighbourAddress::Inet6(address),
    };
    message.attributes = vec![NeighbourAttribute::Destination(destination), more];
    message
}

/// Builds a route message without a next hop or a scope. In a delete request, it matches a route
/// with any next hop and scope.
pub fn any_route(to: IpNet, table: u32, own: Protocol) -> RouteMessage {
    let mut message = RouteMessage::default();
    message.header.address_family = family(to.addr().is_ipv6());
    message.header.destination_prefix_length = to.prefix_len();
    message.header.protocol = protocol(own);
    message.header.kind = RouteType::Unicast;
    message.header.scope = RouteScope::NoWhere;
    message.attributes = vec![
        RouteAttribute::Destination(to.network().into()),
        RouteAttribute::Table(table),
    ];
    message
}

fn through(mut route: RouteMessage, via: Option<IpAddr>, link: u32) -> RouteMessage {
    let header = &mut route.header;
    header.scope = via.map_or(RouteScope::Link, |_| RouteScope::Universe);
    let is_onlink = via.is_some_and(|via| via.is_ipv4());
    header.flags.set(RouteFlags::Onlink, is_onlink);
    let gateway = via.map(|via| match via {
        IpAddr::V6(via) if header.address_family == AddressFamily::Inet => {
            RouteAttribute::Via(RouteVia::Inet6(via))
        }
        via => RouteAttribute::Gateway(via.into()),
    });
    route.attributes.extend(gateway);
    route.attributes.push(RouteAttribute::Oif(link));
    route
}

fn rule(priority: u32, selector: Selector, table: u32, own: Protocol) -> RuleMessage {
    let mut message = RuleMessage::default();
    let header = &mut message.header;
    let attributes = &mut message.attributes;
    header.action = RuleAction::ToTable;
    attributes.extend([
        RuleAttribute::Priority(priority),
        RuleAttribute::Table(table),
        RuleAttribute::Protocol(rule_protocol(own)),
    ]);
    header.family = family(selector.is_ipv6());
    match selector {
        Selector::From(from) | Selector::FromMarked(from, _) => {
            header.src_len = from.prefix_len();
            attributes.push(RuleAttribute::Source(from.addr()));
        }
        Selector::To(to) => {
            header.dst_len = to.prefix_len();
            attributes.push(RuleAttribute::Destination(to.addr()));
        }
        Selector::All { .. } | Selector::Marked { .. } => {}
        Selector::Input { from, link, .. } => {
            header.src_len = from.prefix_len();
            let has_source = from.prefix_len() > 0;
            attributes.extend(has_source.then(|| RuleAttribute::Source(from.addr())));
            attributes.push(RuleAttribute::Iifname(link.to_string()));
        }
    }
    if let Selector::Marked { mark, .. }
    | Selector::FromMarked(_, mark)
    | Selector::Input { mark, .. } = selector
    {
        attributes.extend([
            RuleAttribute::FwMark(mark.value),
            RuleAttribute::FwMask(mark.mask),
        ]);
    }
    message
}

/// Decodes a netlink message into an item. Returns `None` for a route, rule or proxy entry that
/// does not belong to the protocol `own`.
pub fn read(message: Message, own: Protocol) -> Option<Item> {
    match message {
        Message::NewRoute(route) if route.header.protocol == protocol(own) => read_route(route),
        Message::NewRule(rule) => read_rule(rule, own),
        Message::NewNeighbour(neighbour) => read_neighbour(neighbour, own),
        _ => None,
    }
}

fn read_route(message: RouteMessage) -> Option<Item> {
    let mut to = match message.header.address_family {
        AddressFamily::Inet => IpAddr::from(Ipv4Addr::UNSPECIFIED),
        AddressFamily::Inet6 => IpAddr::from(Ipv6Addr::UNSPECIFIED),
        _ => return None,
    };
    let mut via = None;
    let mut link = None;
    let mut table = MAIN;
    let mut metric = 0;
    for attribute in message.attributes {
        match attribute {
            RouteAttribute::Destination(address) => to = ip(address)?,
            RouteAttribute::Gateway(address) => via = ip(address),
            RouteAttribute::Via(RouteVia::Inet6(address)) => via = Some(address.into()),
            RouteAttribute::Oif(index) => link = Some(index),
            RouteAttribute::Table(number) => table = number,
            RouteAttribute::Priority(number) => metric = number,
            _ => {}
        }
    }
    let to = IpNet::new(to, message.header.destination_prefix_length).ok()?;
    if message.header.kind == RouteType::Unreachable {
        return Some(Item::Unreachable { to, metric });
    }
    link.map(|link| Item::Route {
        via,
        to,
        link,
        table,
        metric,
    })
}

fn read_rule(message: RuleMessage, own: Protocol) -> Option<Item> {
    let header = &message.header;
    let is_ipv6 = message.header.family == AddressFamily::Inet6;
    let mut selector = Selector::All { is_ipv6 };
    let mut priority = 0;
    let mut table = 0;
    let mut is_own = false;
    let mut mark = Mark::default();
    let mut input = None;
    for attribute in message.attributes {
        match attribute {
            RuleAttribute::Source(from) => {
                selector = Selector::From(IpNet::new(from, header.src_len).ok()?);
            }
            RuleAttribute::Destination(to) => {
                selector = Selector::To(IpNet::new(to, header.dst_len).ok()?);
            }
            RuleAttribute::Iifname(name) => input = Some(LinkName::new(&name)),
            RuleAttribute::FwMark(value) => mark.value = value,
            RuleAttribute::FwMask(mask) => mark.mask = mask,
            RuleAttribute::Priority(number) => priority = number,
            RuleAttribute::Table(number) => table = number,
            RuleAttribute::Protocol(found) => is_own = found == rule_protocol(own),
            _ => {}
        }
    }
    let selector = match (selector, input) {
        _ if mark.mask == 0 => selector,
        (Selector::From(from), None) => Selector::FromMarked(from, mark),
        (Selector::From(from), Some(link)) => Selector::Input { from, link, mark },
        (_, None) => Selector::Marked { is_ipv6, mark },
        (_, Some(link)) => {
            let from = IpNet::new_assert(unspecified(header.family)?, 0);
            Selector::Input { from, link, mark }
        }
    };
    is_own &= own != Protocol::Overlay || [priority / 10, table / 1_000].contains(&(own as u32));
    is_own &= (own == Protocol::EgressIp) == EGRESS_IP_PRIORITIES.contains(&priority);
    is_own &=
        own == Protocol::EgressIp || (own == Protocol::Announce) == SOURCE_TABLES.contains(&table);
    is_own.then_some(Item::Rule {
        priority,
        selector,
        table,
    })
}

fn read_neighbour(message: NeighbourMessage, own: Protocol) -> Option<Item> {
    let mut address = None;
    let mut mac = None;
    let mut is_own = false;
    for attribute in message.attributes {
        match attribute {
            NeighbourAttribute::Destination(found) => address = neighbour_ip(found),
            NeighbourAttribute::LinkLayerAddress(bytes) => mac = bytes.try_into().ok().map(Mac),
            NeighbourAttribute::Protocol(found) => is_own = found == protocol(own),
            _ => {}
        }
    }
    let header = message.header;
    let address = address?;
    let link = header.ifindex;
    if header.flags.contains(NeighbourFlags::Proxy) {
        return is_own.then_some(Item::Proxy { link, address });
    }
    if header.family == AddressFamily::Bridge {
        let node = address;
        return mac.map(|mac| Item::Fdb { link, mac, node });
    }
    let mac = mac.filter(|_| header.state == NeighbourState::Permanent)?;
    Some(Item::Neighbour { link, address, mac })
}

fn neighbour_ip(address: NeighbourAddress) -> Option<IpAddr> {
    match address {
        NeighbourAddress::Inet(address) => Some(address.into()),
        NeighbourAddress::Inet6(address) => Some(address.into()),
        // In an FDB entry, only the length of the address shows whether it is IPv4 or IPv6.
        NeighbourAddress::Other(bytes) => <[u8; 4]>::try_from(&bytes[..])
            .map(IpAddr::from)
            .or(<[u8; 16]>::try_from(&bytes[..]).map(IpAddr::from))
            .ok(),
        _ => None,
    }
}
