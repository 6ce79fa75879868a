//! Everything beside links that a data path consists of, as values that can be added, listed and removed.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::{fmt, fs};

use ipnet::IpNet;
use netlink_packet_core::{NLM_F_CREATE, NLM_F_EXCL, NLM_F_REPLACE};
use netlink_packet_route::address::{AddressAttribute, AddressMessage, AddressScope};
use netlink_packet_route::neighbour::{NeighbourFlags, NeighbourMessage};
use netlink_packet_route::route::RouteMessage;
use netlink_packet_route::rule::RuleMessage;
use rustix::io::Errno;

use super::message::{family, host_address, neighbour, read, route, rule};
use super::{Kernel, Message};
use crate::Mac;
use crate::error::{During, Error};

/// The kernel's main routing table.
pub const MAIN: u32 = 254;
/// Packets with this bit leave by the node's own routes. AWS's plugin uses it for the same, so other programs avoid it.
pub const MARK: u32 = 0x80;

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
