//! Represents routes, rules, addresses, neighbours and sysctls as values that can be added to the
//! kernel and removed from it. Creating interfaces and writing nftables rules are handled by other
//! modules.

use std::borrow::Borrow;
use std::net::IpAddr;
use std::ops::Range;
use std::{fmt, fs};

use ipnet::IpNet;
use netlink_packet_core::{NLM_F_CREATE, NLM_F_EXCL, NLM_F_REPLACE};
use rustix::io::Errno;

use super::message::{any_route, encode};
use super::{Kernel, Mark, Message};
use crate::model::attachment::Mac;
use crate::model::error::{During, Error};
use crate::model::kernel_feature::KernelFeature;

/// The number of the kernel's main routing table.
pub const MAIN: u32 = 254;
/// The overlay's routing table. It has one route for each pod address on another node, and one for
/// each local pod.
pub const POD_TABLE: u32 = 97_000;
/// The routing tables for source-based routing. Each announced subnet that has a router uses one of
/// them.
pub const SOURCE_TABLES: Range<u32> = 97_100..98_000;
/// The priorities of the routing rules for egress claims (fixed source addresses for outgoing
/// traffic). These rules are evaluated after the overlay's.
pub const EGRESS_IP_PRIORITIES: Range<u32> = 980..983;

/// The routing protocol numbers that tag routes, rules and proxy entries as Berth's. For example,
/// `ip route show table all proto 98` lists the pods' routes. Each feature removes only objects
/// with its own number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// The kernel's default protocol (`boot`). The routes of Terway (Alibaba Cloud's CNI plugin)
    /// have this number, but so may the routes of other programs.
    Terway = 3,
    EgressIp = 94,
    /// Routes that are exported for a routing daemon to read, and are not used for forwarding.
    Export = 95,
    Announce = 96,
    Overlay = 97,
    Pods = 98,
}

/// A piece of kernel network state, such as a route or a sysctl. Items sort in dependency order, so
/// they can be added in sorted order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Item {
    /// A sysctl. `path` is relative to `/proc/sys/net`.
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
    /// A VXLAN forwarding database entry, which sends frames for `mac` to the address `node`.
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
    /// An `unreachable` route in the main table, which rejects packets.
    Unreachable {
        to: IpNet,
        metric: u32,
    },
    Rule {
        priority: u32,
        selector: Selector,
        table: u32,
    },
    /// A proxy neighbour entry, which makes the node reply to ARP or ND requests for `address`.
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
    /// Matches packets from the sources `from` that arrive on the interface `link`. As in
    /// `ip rule`, "lo" means packets that the node itself sends.
    Input {
        from: IpNet,
        link: LinkName,
        mark: Mark,
    },
}

/// An interface's name, stored inline.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LinkName([u8; 16]);

impl Selector {
    pub fn is_ipv6(self) -> bool {
        match self {
            Self::From(network)
            | Self::To(network)
            | Self::FromMarked(network, _)
            | Self::Input { from: network, .. } => network.addr().is_ipv6(),
            Self::All { is_ipv6 } | Self::Marked { is_ipv6, .. } => is_ipv6,
        }
    }
}

impl LinkName {
    pub fn new(name: &str) -> Self {
        Self(std::array::from_fn(|at| {
            name.as_bytes().get(at).copied().unwrap_or(0)
        }))
    }
}

impl fmt::Display for LinkName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(String::from_utf8_lossy(&self.0).trim_end_matches('\0'))
    }
}

/// Reads a sysctl below `/proc/sys/net` in the calling thread's network namespace.
pub fn read_sysctl(path: &str) -> Option<String> {
    let text = fs::read_to_string(format!("/proc/sys/net/{path}")).ok()?;
    Some(text.trim().to_owned())
}

/// Builds the item for a per-interface sysctl. `link` is an interface name or "all".
pub fn link_sysctl(folder: &str, link: &str, key: &str, value: &'static str) -> Item {
    let path = format!("{folder}/{link}/{key}");
    Item::Setting { path, value }
}

impl Kernel {
    /// The maximum number of items in one batch. A batch of this size fits into the socket's
    /// default send buffer.
    pub const BATCH_ITEMS: usize = 256;

    /// Adds or replaces routes, neighbours and FDB entries with a single system call.
    ///
    /// Returns false if the kernel rejects an item, or if `items` contains any other kind of item.
    /// The caller can then retry each item with [`Self::add`], which reports the cause.
    pub fn replace_batch(&mut self, items: &[impl Borrow<Item>]) -> bool {
        let requests: Option<Vec<_>> = items
            .iter()
            .map(|item| match item.borrow() {
                item @ (Item::Route { .. } | Item::Neighbour { .. } | Item::Fdb { .. }) => {
                    let message = encode(item, self.protocol, true)?;
                    Some(super::encode(message, NLM_F_CREATE | NLM_F_REPLACE))
                }
                _ => None,
            })
            .collect();
        requests.is_some_and(|requests| self.socket.send_batch(&requests.concat()).is_ok())
    }

    /// Adds an item to the kernel. It is not an error if the item already exists.
    pub fn add(&mut self, item: &Item) -> Result<(), Error> {
        let flags = match *item {
            // Do not write a sysctl that already has the value, because a write can have side
            // effects even if nothing changes.
            Item::Setting { ref path, value } if read_sysctl(path).as_deref() == Some(value) => {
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
            // Replace an existing route atomically, so that an address that moves between nodes is
            // never without a route. This cannot overwrite the route to a local pod, because that
            // route has a different metric.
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
        let added = self.send_request(message, NLM_F_CREATE | flags);
        match added.during(format_args!("add {item}")) {
            Err(error) if error.is(Errno::EXIST) => Ok(()),
            Err(error) if matches!(item, Item::Rule { .. }) => {
                Err(error.needing(KernelFeature::RoutingRules))
            }
            added => added.map(drop),
        }
    }

    /// Removes an item from the kernel. It is not an error if the item is already gone. Sysctls are
    /// never reset, because other programs may rely on them by now.
    pub fn remove(&mut self, item: &Item) -> Result<(), Error> {
        encode(item, self.protocol, false).map_or(Ok(()), |message| self.delete(message, item))
    }

    /// Removes the host route to `to` from `table`, whatever its next hop is.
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
        match self
            .send_request(message, 0)
            .during(format_args!("remove {what}"))
        {
            Err(error) if !gone.iter().any(|errno| error.is(*errno)) => Err(error),
            _ => Ok(()),
        }
    }
}

impl Item {
    /// Returns true if this item exists only for the pod with the address `pod`.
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

    /// Returns true if the kernel stores this kind of item with a routing protocol number
    /// ([`Protocol`]).
    pub fn has_protocol(&self) -> bool {
        matches!(
            self,
            Self::Route { .. } | Self::Unreachable { .. } | Self::Rule { .. } | Self::Proxy { .. }
        )
    }

    pub fn is_among(&self, present: &std::collections::BTreeSet<Self>) -> bool {
        match self {
            Self::Setting { path, value } => read_sysctl(path).as_deref() == Some(value),
            item => present.contains(item),
        }
    }
}

/// Formats the item in a syntax similar to that of the `ip` command.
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
                Selector::Input { from, link, mark } => {
                    write!(
                        f,
                        "rule {priority} from {from} {mark} iif {link} lookup {table}"
                    )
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
