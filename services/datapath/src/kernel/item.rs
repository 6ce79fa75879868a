//! Everything beside links and nftables that a data path consists of, as values that can be added and removed.

use std::borrow::Borrow;
use std::net::IpAddr;
use std::ops::Range;
use std::{fmt, fs};

use ipnet::IpNet;
use netlink_packet_core::{NLM_F_CREATE, NLM_F_EXCL, NLM_F_REPLACE};
use rustix::io::Errno;

use super::message::{any_route, encode};
use super::{Kernel, Mark, Message};
use crate::model::attachment::{Mac, SIDE_PREFIX};
use crate::model::error::{During, Error};

/// The kernel's main routing table.
pub const MAIN: u32 = 254;
/// The overlay's table: one route for each address on another node, and for each pod of this one.
pub const POD_TABLE: u32 = 97_000;
/// One for each announced subnet that has a router.
pub const SOURCE_TABLES: Range<u32> = 97_100..98_000;
/// The priorities of the rules for egress claims, behind the overlay's.
pub const EGRESS_IP_PRIORITIES: Range<u32> = 980..983;

/// Marks routes, rules and proxy entries as Berth's: `ip route show table all proto 98`. Each part removes only its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// The kernel's defaults, which Terway uses, and so may other programs.
    Terway = 3,
    EgressIp = 94,
    /// Routes that only a routing daemon reads.
    Export = 95,
    Announce = 96,
    Overlay = 97,
    Pods = 98,
}

/// They sort in an order in which they can be added.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Item {
    /// A file below /proc/sys/net.
    Setting {
        path: String,
        value: &'static str,
    },
    Mtu {
        link: u32,
        mtu: u32,
    },
    Up {
        link: u32,
    },
    Address {
        link: u32,
        address: IpAddr,
    },
    /// A VXLAN device sends frames for this MAC to that node.
    Fdb {
        link: u32,
        mac: Mac,
        node: IpAddr,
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
    /// A route in the main table that refuses packets.
    Unreachable {
        to: IpNet,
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
    From(IpNet),
    To(IpNet),
    All {
        is_ipv6: bool,
    },
    Marked {
        is_ipv6: bool,
        mark: Mark,
    },
    FromMarked(IpNet, Mark),
    /// Packets that arrive by the side link with this MAC.
    SideLink {
        is_ipv6: bool,
        mac: Mac,
        mark: Mark,
    },
}

/// In the calling thread's namespace.
pub fn setting(path: &str) -> Option<String> {
    let text = fs::read_to_string(format!("/proc/sys/net/{path}")).ok()?;
    Some(text.trim().to_owned())
}

/// A setting of one link, or of "all".
pub fn set(folder: &str, link: &str, key: &str, value: &'static str) -> Item {
    let path = format!("{folder}/{link}/{key}");
    Item::Setting { path, value }
}

impl Kernel {
    /// A batch of so many items fits the socket's default buffer.
    pub const BATCH_ITEMS: usize = 256;

    /// Adds or replaces routes, neighbours and FDB entries with one system call. Returns false if an item is of another kind or was
    /// refused. Then [`Self::add`] can repeat each, and names the cause.
    pub fn replace_batch(&mut self, items: &[impl Borrow<Item>]) -> bool {
        let requests = items.iter().map(|item| match item.borrow() {
            item @ (Item::Route { .. } | Item::Neighbour { .. } | Item::Fdb { .. }) => {
                let message = encode(item, self.protocol, true)?;
                Some(super::encode(message, NLM_F_CREATE | NLM_F_REPLACE))
            }
            _ => None,
        });
        let requests: Option<Vec<_>> = requests.collect();
        requests.is_some_and(|requests| self.socket.send_batch(&requests.concat()).is_ok())
    }

    /// An item that exists already is no error.
    pub fn add(&mut self, item: &Item) -> Result<(), Error> {
        let flags = match *item {
            // A write has side effects even if nothing changes.
            Item::Setting { ref path, value } if setting(path).as_deref() == Some(value) => {
                return Ok(());
            }
            Item::Setting { ref path, value } => {
                if path == "ipv6/conf/all/forwarding" {
                    super::sysctls::keep_router_advertisements(self);
                }
                return fs::write(format!("/proc/sys/net/{path}"), value)
                    .during(format_args!("write {item}"));
            }
            Item::Mtu { link, mtu } => return self.set_mtu(link, mtu),
            Item::Up { link } => return self.set_up(link, true),
            Item::Address { .. } | Item::Rule { .. } => NLM_F_EXCL,
            Item::Fdb { .. } | Item::Neighbour { .. } | Item::Proxy { .. } => NLM_F_REPLACE,
            // A moved address must never be without a route. A local pod's has another metric, and stays.
            Item::Route { .. }
                if [Protocol::Overlay, Protocol::EgressIp].contains(&self.protocol) =>
            {
                NLM_F_REPLACE
            }
            Item::Route { .. } | Item::Unreachable { .. } => 0,
        };
        let Some(message) = encode(item, self.protocol, true) else {
            return Ok(());
        };
        let added = self.ask(message, NLM_F_CREATE | flags);
        match added.during(format_args!("add {item}")) {
            Err(error) if !error.is(Errno::EXIST) => Err(error),
            _ => Ok(()),
        }
    }

    /// An item that is gone already is no error. Settings stay, because other programs may rely on them by now.
    pub fn remove(&mut self, item: &Item) -> Result<(), Error> {
        encode(item, self.protocol, false).map_or(Ok(()), |message| self.delete(message, item))
    }

    /// Removes the route to one address, whatever its next hop.
    pub fn remove_route(&mut self, to: IpAddr, table: u32) -> Result<(), Error> {
        let message = Message::DelRoute(any_route(to.into(), table, self.protocol));
        self.delete(message, format_args!("route {to}"))
    }

    pub(super) fn delete(
        &mut self,
        message: Message,
        what: impl fmt::Display,
    ) -> Result<(), Error> {
        let gone = [Errno::NOENT, Errno::SRCH, Errno::NODEV, Errno::ADDRNOTAVAIL];
        match self.ask(message, 0).during(format_args!("remove {what}")) {
            Err(error) if !gone.iter().any(|errno| error.is(*errno)) => Err(error),
            _ => Ok(()),
        }
    }
}

impl Item {
    /// Whether it serves only the pod that has this address.
    pub fn is_for(&self, pod: IpAddr) -> bool {
        match self {
            Self::Proxy { address, .. } => *address == pod,
            Self::Route { to: network, .. }
            | Self::Rule {
                selector: Selector::From(network) | Selector::FromMarked(network, _),
                ..
            } => *network == IpNet::from(pod),
            _ => false,
        }
    }

    /// Whether the kernel stores it with a [`Protocol`].
    pub fn has_protocol(&self) -> bool {
        matches!(
            self,
            Self::Route { .. } | Self::Unreachable { .. } | Self::Rule { .. } | Self::Proxy { .. }
        )
    }

    pub fn is_among(&self, present: &std::collections::BTreeSet<Self>) -> bool {
        match self {
            Self::Setting { path, value } => setting(path).as_deref() == Some(value),
            item => present.contains(item),
        }
    }
}

/// As `ip` shows it.
impl fmt::Display for Item {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Setting { path, value } => write!(f, "sysctl net/{path}={value}"),
            Self::Mtu { link, mtu } => write!(f, "mtu {mtu} of link {link}"),
            Self::Up { link } => write!(f, "state UP of link {link}"),
            Self::Address { address, .. } => write!(f, "address {address}"),
            Self::Fdb { mac, node, .. } => write!(f, "fdb {mac} dst {node}"),
            Self::Neighbour { address, mac, .. } => write!(f, "neighbour {address} lladdr {mac}"),
            Self::Proxy { address, .. } => write!(f, "proxy neighbour {address}"),
            Self::Route {
                via: Some(via),
                to,
                table,
                ..
            } => write!(f, "route {to} via {via} table {table}"),
            Self::Route { to, table, .. } => write!(f, "route {to} table {table}"),
            Self::Unreachable { to, .. } => write!(f, "route unreachable {to}"),
            Self::Rule {
                priority,
                selector,
                table,
            } => match selector {
                Selector::From(from) => write!(f, "rule {priority} from {from} lookup {table}"),
                Selector::FromMarked(from, mark) => {
                    write!(f, "rule {priority} from {from} {mark} lookup {table}")
                }
                Selector::SideLink { mac, mark, .. } => {
                    let link = mac.name(SIDE_PREFIX);
                    write!(f, "rule {priority} {mark} iif {link} lookup {table}")
                }
                Selector::To(to) => write!(f, "rule {priority} to {to} lookup {table}"),
                Selector::All { .. } => write!(f, "rule {priority} lookup {table}"),
                Selector::Marked { mark, .. } => {
                    write!(f, "rule {priority} {mark} lookup {table}")
                }
            },
        }
    }
}
