//! Everything beside links that a data path consists of, as values that can be added, listed and removed.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::{fmt, fs};

use ipnet::IpNet;
use netlink_packet_core::{NLM_F_CREATE, NLM_F_EXCL, NLM_F_REPLACE};
use netlink_packet_route::AddressFamily;
use netlink_packet_route::address::{AddressAttribute, AddressFlags, AddressMessage, AddressScope};
use netlink_packet_route::neighbour::{
    NeighbourAddress, NeighbourAttribute, NeighbourFlags, NeighbourMessage, NeighbourState,
};
use netlink_packet_route::route::{
    RouteAddress, RouteAttribute, RouteFlags, RouteMessage, RouteProtocol, RouteScope, RouteType,
};
use netlink_packet_route::rule::{RuleAction, RuleAttribute, RuleMessage};
use rustix::io::Errno;

use super::{Kernel, Message};
use crate::Mac;
use crate::error::{During, Error};

/// The kernel's main routing table.
pub const MAIN: u32 = 254;
/// Packets with this bit leave by the node's own routes. AWS's plugin uses it for the same, so other programs avoid it.
pub const MARK: u32 = 0x80;
/// Marks routes, rules and proxy entries as Berth's: `ip route show table all proto 98`.
const OWN: RouteProtocol = RouteProtocol::Other(98);

/// They sort in an order in which they can be added.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Item {
    /// A file below /proc/sys/net.
    Setting {
        path: String,
        value: &'static str,
    },
    Up {
        link: u32,
    },
    Address {
        link: u32,
        address: IpAddr,
    },
    Neighbour {
        link: u32,
        address: IpAddr,
        mac: Mac,
    },
    Route {
        via: Option<IpAddr>,
        to: IpNet,
        link: u32,
        table: u32,
        metric: u32,
    },
    Rule {
        priority: u32,
        selector: Selector,
        table: u32,
    },
    /// The node answers ARP or ND for the address.
    Proxy {
        link: u32,
        address: IpAddr,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Selector {
    From(IpAddr),
    All { is_ipv6: bool },
    Marked { is_ipv6: bool },
}

/// In the calling thread's namespace.
pub fn setting(path: &str) -> Option<String> {
    let text = fs::read_to_string(format!("/proc/sys/net/{path}")).ok()?;
    Some(text.trim().to_owned())
}

impl Kernel {
    /// What is there already is no error.
    pub fn add(&mut self, item: &Item) -> Result<(), Error> {
        let (message, flags) = match *item {
            // A write has side effects even if nothing changes.
            Item::Setting { ref path, value } if setting(path).as_deref() == Some(value) => {
                return Ok(());
            }
            Item::Setting { ref path, value } => {
                return fs::write(format!("/proc/sys/net/{path}"), value)
                    .during(format_args!("write {item}"));
            }
            Item::Up { link } => return self.set_up(link, true),
            Item::Address { link, address } => {
                (Message::NewAddress(host_address(link, address)), NLM_F_EXCL)
            }
            Item::Neighbour { link, address, mac } => (
                Message::NewNeighbour(neighbour(link, address, Some(mac))),
                NLM_F_REPLACE,
            ),
            Item::Proxy { link, address } => (
                Message::NewNeighbour(neighbour(link, address, None)),
                NLM_F_REPLACE,
            ),
            Item::Route {
                via,
                to,
                link,
                table,
                metric,
            } => (Message::NewRoute(route(via, to, link, table, metric)), 0),
            Item::Rule {
                priority,
                selector,
                table,
            } => (
                Message::NewRule(rule(priority, selector, table)),
                NLM_F_EXCL,
            ),
        };
        match self
            .ask(message, NLM_F_CREATE | flags)
            .during(format_args!("add {item}"))
        {
            Err(error) if !error.is(Errno::EXIST) => Err(error),
            _ => Ok(()),
        }
    }

    /// What is gone already is no error. Addresses and neighbours go with their link; others may rely on a setting by now.
    pub fn remove(&mut self, item: &Item) -> Result<(), Error> {
        let message = match *item {
            Item::Proxy { link, address } => Message::DelNeighbour(neighbour(link, address, None)),
            Item::Route {
                via,
                to,
                link,
                table,
                metric,
            } => Message::DelRoute(route(via, to, link, table, metric)),
            Item::Rule {
                priority,
                selector,
                table,
            } => Message::DelRule(rule(priority, selector, table)),
            _ => return Ok(()),
        };
        match self.ask(message, 0).during(format_args!("remove {item}")) {
            Err(error)
                if ![Errno::NOENT, Errno::SRCH, Errno::NODEV]
                    .iter()
                    .any(|gone| error.is(*gone)) =>
            {
                Err(error)
            }
            _ => Ok(()),
        }
    }

    /// All but settings, and whether each has Berth's mark.
    pub fn items(&mut self) -> Result<BTreeMap<Item, bool>, Error> {
        let mut proxies = NeighbourMessage::default();
        proxies.header.flags = NeighbourFlags::Proxy;
        let mut items = BTreeMap::new();
        for question in [
            Message::GetRoute(RouteMessage::default()),
            Message::GetRule(RuleMessage::default()),
            Message::GetNeighbour(NeighbourMessage::default()),
            Message::GetNeighbour(proxies),
        ] {
            for (item, is_own) in self.dump(question)?.into_iter().filter_map(read) {
                *items.entry(item).or_default() |= is_own;
            }
        }
        let addresses = self
            .addresses()?
            .into_iter()
            .map(|(link, net)| Item::Address {
                link,
                address: net.addr(),
            });
        let up = self
            .links()?
            .into_iter()
            .filter(|link| link.is_up)
            .map(|link| Item::Up { link: link.index });
        items.extend(addresses.chain(up).map(|item| (item, false)));
        Ok(items)
    }

    /// Global ones, each with its link.
    pub fn addresses(&mut self) -> Result<Vec<(u32, IpNet)>, Error> {
        let global = |message| {
            let Message::NewAddress(AddressMessage {
                header, attributes, ..
            }) = message
            else {
                return None;
            };
            // The local one follows the peer's, if both are there.
            let address = attributes
                .into_iter()
                .rev()
                .find_map(|attribute| match attribute {
                    AddressAttribute::Address(address) | AddressAttribute::Local(address) => {
                        Some(address)
                    }
                    _ => None,
                });
            let net = IpNet::new(address?, header.prefix_len).ok()?;
            (header.scope == AddressScope::Universe).then_some((header.index, net))
        };
        Ok(self
            .dump(Message::GetAddress(AddressMessage::default()))?
            .into_iter()
            .filter_map(global)
            .collect())
    }

    /// The link of the best default route, of IPv4 if there is one.
    pub fn default_link(&mut self) -> Result<Option<u32>, Error> {
        for is_ipv6 in [false, true] {
            let mut question = RouteMessage::default();
            question.header.address_family = family(is_ipv6);
            let routes = self
                .dump(Message::GetRoute(question))?
                .into_iter()
                .filter_map(read);
            let defaults = routes.filter_map(|(item, _)| match item {
                Item::Route {
                    to,
                    link,
                    table: MAIN,
                    metric,
                    ..
                } if to.prefix_len() == 0 => Some((metric, link)),
                _ => None,
            });
            if let Some((_, link)) = defaults.min() {
                return Ok(Some(link));
            }
        }
        Ok(None)
    }
}

fn family(is_ipv6: bool) -> AddressFamily {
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
fn host_address(link: u32, address: IpAddr) -> AddressMessage {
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
fn neighbour(link: u32, address: IpAddr, mac: Option<Mac>) -> NeighbourMessage {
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

fn route(via: Option<IpAddr>, to: IpNet, link: u32, table: u32, metric: u32) -> RouteMessage {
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

fn rule(priority: u32, selector: Selector, table: u32) -> RuleMessage {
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

fn read(message: Message) -> Option<(Item, bool)> {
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

impl Item {
    /// Whether it serves only the pod that has this address.
    pub fn is_for(&self, pod: IpAddr) -> bool {
        match self {
            Self::Proxy { address, .. }
            | Self::Rule {
                selector: Selector::From(address),
                ..
            } => *address == pod,
            Self::Route { to, .. } => *to == IpNet::from(pod),
            _ => false,
        }
    }

    pub fn is_among(&self, present: &BTreeMap<Self, bool>) -> bool {
        match self {
            Self::Setting { path, value } => setting(path).as_deref() == Some(value),
            item => present.contains_key(item),
        }
    }
}

/// As `ip` shows it.
impl fmt::Display for Item {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Setting { path, value } => write!(f, "sysctl net/{path}={value}"),
            Self::Up { link } => write!(f, "state UP of link {link}"),
            Self::Address { address, .. } => write!(f, "address {address}"),
            Self::Neighbour { address, mac, .. } => write!(f, "neighbour {address} lladdr {mac}"),
            Self::Proxy { address, .. } => write!(f, "proxy neighbour {address}"),
            Self::Route {
                via: Some(via),
                to,
                table,
                ..
            } => write!(f, "route {to} via {via} table {table}"),
            Self::Route { to, table, .. } => write!(f, "route {to} table {table}"),
            Self::Rule {
                priority,
                selector,
                table,
            } => match selector {
                Selector::From(address) => {
                    write!(f, "rule {priority} from {address} lookup {table}")
                }
                Selector::All { .. } => write!(f, "rule {priority} lookup {table}"),
                Selector::Marked { .. } => {
                    write!(f, "rule {priority} fwmark {MARK:#x} lookup {table}")
                }
            },
        }
    }
}
