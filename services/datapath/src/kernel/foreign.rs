//! Reads and removes routes and routing rules that Berth did not create.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use ipnet::IpNet;
use netlink_packet_route::AddressFamily;
use netlink_packet_route::route::{
    RouteAttribute, RouteFlags, RouteMessage, RouteMetric, RouteProtocol, RouteType,
};
use netlink_packet_route::rule::{RuleAction, RuleAttribute, RuleFlags, RuleMessage};

use super::message::{family, ip, protocol, read};
use super::{Kernel, MAIN, Mark, Message, POD_TABLE, Protocol, as_route};
use crate::Transport;
use crate::model::error::Error;

pub(super) const OWN: [Protocol; 4] = [
    Protocol::Announce,
    Protocol::EgressIp,
    Protocol::Overlay,
    Protocol::Pods,
];
/// The kernel's `local` routing table, which holds the node's own addresses.
pub const LOCAL_TABLE: u32 = 255;

/// A routing rule that Berth did not create.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ForeignRule {
    pub priority: u32,
    pub from: IpNet,
    pub to: IpNet,
    pub mark: Mark,
    /// The input interface that the rule matches. As in `ip rule`, "lo" means packets that the node
    /// itself sends.
    pub input: Option<String>,
    /// True if the rule has further selectors, such as a protocol or ports.
    pub has_more_selectors: bool,
    pub is_inverted: bool,
    /// The rule's `suppress_prefixlength`: it ignores routes whose prefix is this long or shorter.
    pub suppressed_length: Option<u8>,
    pub action: Action,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Action {
    Lookup(u32),
    Goto(u32),
    #[default]
    Refuse,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ForeignRoute {
    pub to: IpNet,
    /// The indexes of the route's outgoing interfaces. The list is empty if the route rejects
    /// packets.
    pub links: Vec<u32>,
    pub is_encapsulating: bool,
    /// The route's gateway. It is the unspecified address if the route has several next hops, or a
    /// gateway of the other IP family.
    pub gateway: Option<IpAddr>,
    pub mtu: Option<u32>,
    pub hop_limit: Option<u32>,
}

/// Describes a UDP packet sent by the node, for a route lookup.
#[derive(Clone, Copy, Debug)]
pub struct UdpProbe {
    pub from: IpAddr,
    pub to: SocketAddr,
    pub mark: u32,
    /// If true, the lookup returns the matching entry of the routing table. Otherwise it returns a
    /// single next hop, with any path MTU that the kernel has learned.
    pub wants_entry: bool,
}

impl ForeignRule {
    pub fn is_ipv6(&self) -> bool {
        self.to.addr().is_ipv6()
    }

    pub fn selects_by_address_only(&self) -> bool {
        self.mark.mask == 0 && self.input.is_none() && !self.has_more_selectors
    }

    pub fn sends_all_to_main(&self) -> bool {
        self.action == Action::Lookup(MAIN)
            && self.selects_by_address_only()
            && (
                self.from.prefix_len(),
                self.to.prefix_len(),
                self.is_inverted,
            ) == (0, 0, false)
    }
}

impl Kernel {
    /// Returns the routing rules that are not Berth's, including the kernel's default rule for the
    /// main table. Within each IP family they are in evaluation order.
    pub fn foreign_rules(&mut self) -> Result<Vec<ForeignRule>, Error> {
        self.dump(Message::GetRule(RuleMessage::default()), |message| {
            let is_own = OWN.iter().any(|own| read(message.clone(), *own).is_some());
            match message {
                Message::NewRule(rule) if !is_own => read_rule(rule),
                _ => None,
            }
        })
    }

    /// Calls `visit` for each route in `table` that is not Berth's. The routes are not collected,
    /// because a table may hold a million of them.
    pub fn visit_foreign_routes(
        &mut self,
        table: u32,
        is_ipv6: bool,
        mut visit: impl FnMut(ForeignRoute),
    ) -> Result<(), Error> {
        let mut question = RouteMessage::default();
        question.header.address_family = family(is_ipv6);
        question.attributes = vec![RouteAttribute::Table(table)];
        // The overlay's table is too large to read in full. So ask the kernel only for routes with
        // the protocol `boot` or `static`, which is how manually added routes are tagged.
        let protocols: &[RouteProtocol] = if table == POD_TABLE {
            &[RouteProtocol::Boot, RouteProtocol::Static]
        } else {
            &[RouteProtocol::Unspec]
        };
        for protocol in protocols {
            question.header.protocol = *protocol;
            self.dump(Message::GetRoute(question.clone()), |message| {
                read_route(as_route(message)?).map(&mut visit)
            })?;
        }
        Ok(())
    }

    /// Removes routes that other programs have added through the interface `link`. A route is
    /// removed only if it uses no other interface, and `should_remove` returns true for its table
    /// and destination.
    pub fn remove_foreign_routes(
        &mut self,
        link: u32,
        should_remove: impl Fn(u32, IpNet) -> bool,
    ) -> Result<(), Error> {
        let mut question = RouteMessage::default();
        question.attributes = vec![RouteAttribute::Oif(link)];
        let routes =
            self.dump_routes(question, |route| Some((read_route(route.clone())?, route)))?;
        for (route, mut message) in routes {
            if route.links == [link] && should_remove(table(&message), route.to) {
                // Keep only the attributes that identify the route. A listed route has some flags
                // and attributes that the kernel would reject in a delete request.
                message.header.flags = RouteFlags::empty();
                message.attributes.retain(|attribute| {
                    use RouteAttribute::*;
                    matches!(
                        attribute,
                        Destination(_) | Gateway(_) | Oif(_) | Priority(_) | Table(_)
                    )
                });
                self.delete(
                    Message::DelRoute(message),
                    format_args!("route {}", route.to),
                )?;
            }
        }
        Ok(())
    }

    /// Looks up the route that a UDP packet would take, without sending anything. Returns `None` if
    /// there is no route, or if the route rejects the packet.
    pub fn route_for(&mut self, probe: UdpProbe) -> Option<ForeignRoute> {
        let UdpProbe {
            from,
            to,
            mark,
            wants_entry,
        } = probe;
        let mut question = RouteMessage::default();
        question.header.flags.set(RouteFlags::FibMatch, wants_entry);
        question.header.source_prefix_length = IpNet::from(from).prefix_len();
        question.attributes = vec![
            RouteAttribute::Source(from.into()),
            RouteAttribute::IpProto(Transport::Udp as u8),
            RouteAttribute::Dport(to.port()),
            RouteAttribute::Mark(mark),
        ];
        read_any_route(&self.get_route(to.ip(), question)?)
    }
}

pub(super) fn unspecified(family: AddressFamily) -> Option<IpAddr> {
    match family {
        AddressFamily::Inet => Some(Ipv4Addr::UNSPECIFIED.into()),
        AddressFamily::Inet6 => Some(Ipv6Addr::UNSPECIFIED.into()),
        _ => None,
    }
}

/// Decodes a routing rule. Returns `None` for rules that cannot divert a pod's packet: those for
/// the `local` table, for VRFs and for multicast.
fn read_rule(message: RuleMessage) -> Option<ForeignRule> {
    let header = message.header;
    let all = IpNet::new_assert(unspecified(header.family)?, 0);
    let mut rule = ForeignRule {
        from: all,
        to: all,
        has_more_selectors: header.tos != 0,
        is_inverted: header.flags.contains(RuleFlags::Invert),
        ..ForeignRule::default()
    };
    for attribute in message.attributes {
        use RuleAttribute::*;
        match attribute {
            Priority(number) => rule.priority = number,
            Source(from) => rule.from = IpNet::new(from, header.src_len).ok()?,
            Destination(to) => rule.to = IpNet::new(to, header.dst_len).ok()?,
            FwMark(value) => rule.mark.value = value,
            FwMask(mask) => rule.mark.mask = mask,
            Iifname(name) => rule.input = Some(name),
            // A rule that selects by output interface or by user can match only the node's own
            // packets, because a forwarded packet has no socket.
            Oifname(_) => rule.input = Some("lo".into()),
            UidRange(users) if users.start > 0 => rule.input = Some("lo".into()),
            SuppressPrefixLen(length) => rule.suppressed_length = length.try_into().ok(),
            Goto(target) => rule.action = Action::Goto(target),
            Table(table) if header.action == RuleAction::ToTable => {
                rule.action = Action::Lookup(table)
            }
            Table(_) | RuleAttribute::Protocol(_) => {}
            _ => rule.has_more_selectors = true,
        }
    }
    let is_idle =
        header.action == RuleAction::Nop || matches!(rule.action, Action::Lookup(0 | LOCAL_TABLE));
    (!is_idle).then_some(rule)
}

/// Decodes a route that another program has added or changed.
///
/// Returns `None` for a `throw` route, which only passes the packet on to the next routing rule.
/// Also returns `None` for Berth's own routes, unless someone has added an MTU or an encapsulation
/// to them.
fn read_route(message: RouteMessage) -> Option<ForeignRoute> {
    let route = read_any_route(&message)?;
    let is_own = OWN.map(protocol).contains(&message.header.protocol)
        && route.mtu.is_none()
        && !route.is_encapsulating;
    (!is_own && message.header.kind != RouteType::Throw).then_some(route)
}

fn read_any_route(message: &RouteMessage) -> Option<ForeignRoute> {
    let header = &message.header;
    let any = unspecified(header.address_family)?;
    let mut to = any;
    let mut route = ForeignRoute::default();
    for attribute in &message.attributes {
        match attribute {
            RouteAttribute::Destination(address) => to = ip(address.clone())?,
            RouteAttribute::EncapType(_) => route.is_encapsulating = true,
            RouteAttribute::Gateway(address) => route.gateway = ip(address.clone()),
            RouteAttribute::Via(_) | RouteAttribute::MultiPath(_) => route.gateway = Some(any),
            RouteAttribute::Metrics(metrics) => metrics.iter().for_each(|metric| match *metric {
                RouteMetric::Mtu(mtu) => route.mtu = Some(mtu),
                RouteMetric::Hoplimit(hops) => route.hop_limit = Some(hops),
                _ => {}
            }),
            _ => {}
        }
    }
    route.to = IpNet::new(to, header.destination_prefix_length).ok()?;
    if matches!(header.kind, RouteType::Unicast | RouteType::Local) {
        route.links = links(message);
    }
    Some(route)
}

pub(super) fn table(route: &RouteMessage) -> u32 {
    let named = route
        .attributes
        .iter()
        .find_map(|attribute| match attribute {
            RouteAttribute::Table(table) => Some(*table),
            _ => None,
        });
    named.unwrap_or(route.header.table.into())
}

fn links(route: &RouteMessage) -> Vec<u32> {
    let links_of = |attribute: &RouteAttribute| match attribute {
        RouteAttribute::Oif(link) => vec![*link],
        RouteAttribute::MultiPath(hops) => hops.iter().map(|hop| hop.interface_index).collect(),
        _ => Vec::new(),
    };
    route.attributes.iter().flat_map(links_of).collect()
}
