//! Opens the netlink sockets that receive the kernel's change notifications, and decodes those
//! notifications.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use netlink_sys::Socket;
use netlink_sys::protocols::{NETLINK_NETFILTER, NETLINK_ROUTE, NETLINK_XFRM};
use rustix::io::Errno;
use rustix::net::sockopt::set_socket_recv_buffer_size_force;
use rustix::net::{RecvFlags, recv};
use socket2::{SockFilter, SockRef};

use super::foreign::LOCAL_TABLE;
use super::netlink::{HEADER_BYTES, SEQUENCE, find, find_text, messages, netfilter_body};
use super::nftables::{ForeignChain, OWN_SEQUENCE, TableId, foreign_table, is_own_table};
use super::{POD_TABLE, Protocol};

/// The message types `RTM_NEWLINK` and `RTM_DELLINK`. The next constants are the equivalent pairs
/// for addresses, routes and forwarding settings.
const LINK_MESSAGES: [u16; 2] = [16, 17];
const ADDRESS_MESSAGES: [u16; 2] = [20, 21];
const ROUTE_MESSAGES: [u16; 2] = [24, 25];
const NETCONF_MESSAGES: [u16; 2] = [80, 81];
/// The message type `NFT_MSG_NEWGEN`, which ends the notifications of one nftables transaction.
const TRANSACTION_END: u16 = 15;
const RTA_TABLE: u16 = 15;
const NETCONFA_IFINDEX: u16 = 1;
/// A special interface index that means "every interface". It is used for the `all` sysctls, and
/// for tc filters that several interfaces share.
const ALL_LINKS: u32 = u32::MAX;
/// The size of the receive buffer for nftables notifications. It is large because an overflow
/// forces all chains to be listed again.
const RULES_QUEUE_BYTES: usize = 2 << 20;
/// The maximum number of reads when draining a notification socket. This is more than a full queue
/// holds, so the limit is reached only if notifications keep flooding in.
const READS_MAX: usize = 8_192;

/// A kind of kernel notification. Each kind has its own socket, so that a flood of route or rule
/// changes cannot cause an interface notification to be lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    Links,
    Routing,
    Ipsec,
    Nftables,
}

/// A set of changed interfaces, identified by index. The default value is empty.
#[derive(Clone, Debug, Default)]
pub struct ChangedLinks(BTreeSet<u32>);

/// Describes what has changed, according to one or more kernel notifications.
#[derive(Clone, Debug, Default)]
pub struct HostChanges {
    /// The interfaces that were added, removed or changed.
    pub links: ChangedLinks,
    /// The interfaces in `links`, plus those whose addresses have changed.
    pub addresses: ChangedLinks,
    /// The interfaces in `links`, plus those whose qdiscs, filters or forwarding settings have
    /// changed.
    pub settings: ChangedLinks,
    /// The IDs of the watched pod namespaces whose routes or rules have changed.
    pub namespaces: BTreeSet<u64>,
}

/// Decides which nftables notifications are relevant to the agent. For example, changes to
/// kube-proxy's per-Service chains are almost never relevant.
#[derive(Debug, Default)]
pub struct RuleFilter {
    /// The base chains from the last listing, plus those that notifications have reported since.
    pub bases: Vec<ForeignChain>,
    /// A counter that is incremented whenever a table or a base chain changes.
    pub bases_version: u64,
    /// The names of the chains and sets, by table, whose changes are reported to listeners.
    pub watched: BTreeMap<TableId, BTreeSet<String>>,
    /// The chains and sets whose changes are reported under `Topic::Nat`. They are tracked
    /// separately from `watched`, because NAT chains change whenever a Service does.
    pub watched_nat: BTreeMap<TableId, BTreeSet<String>>,
    /// True if a change that belongs under `Topic::Nat` has happened since this flag was last
    /// reset.
    pub has_nat_change: bool,
    /// True if another program may have changed one of Berth's tables since this flag was last
    /// reset.
    pub has_damage: bool,
    /// True if the transaction whose notifications are being read has changed one of Berth's
    /// tables.
    touches_own_table: bool,
}

impl Source {
    /// Opens a socket that receives this kind of notification for the calling thread's network
    /// namespace.
    pub fn subscribe(self) -> io::Result<Socket> {
        let (protocol, groups): (_, &[u32]) = match self {
            // The groups `RTNLGRP_LINK` and `RTNLGRP_TC`, and the `IFADDR` and `NETCONF` groups of
            // IPv4 and IPv6.
            Self::Links => (NETLINK_ROUTE, &[1, 4, 5, 9, 24, 25]),
            // The `ROUTE` and `RULE` groups of IPv4 and IPv6. They also reveal new addresses,
            // because each one adds a local route.
            Self::Routing => (NETLINK_ROUTE, &[7, 8, 11, 19]),
            // The group `XFRMNLGRP_POLICY`, for changes to IPsec policies.
            Self::Ipsec => (NETLINK_XFRM, &[4]),
            // The group `NFNLGRP_NFTABLES`, for changes to nftables.
            Self::Nftables => (NETLINK_NETFILTER, &[7]),
        };
        let mut socket = Socket::new(protocol)?;
        socket.bind_auto()?;
        for group in groups {
            socket.add_membership(*group)?;
        }
        if self == Self::Nftables {
            // Ignore errors. A node that runs in a user namespace is not allowed to enlarge the
            // buffer, and keeps the default size.
            set_socket_recv_buffer_size_force(&socket, RULES_QUEUE_BYTES).ok();
        }
        if self == Self::Routing {
            // Ignore errors. The socket filter is only an optimisation, because `is_pods_route`
            // discards the same messages.
            SockRef::from(&socket).attach_filter(&route_filter()).ok();
        }
        Ok(socket)
    }
}

/// Builds a classic BPF socket filter that drops notifications about the overlay's routes to pods.
/// Without it, the monitor would wake up whenever a pod starts or stops anywhere in the cluster,
/// and its queue would overflow.
fn route_filter() -> [SockFilter; 6] {
    const LOAD_BYTE: u16 = 0x30;
    const LOAD_WORD: u16 = 0x20;
    const JUMP_IF_EQUAL: u16 = 0x15;
    const RETURN: u16 = 0x06;
    // The offset of the protocol field in a route message. Rule messages have a reserved zero byte
    // there, so they never match. `TABLE_OFFSET` assumes that the table is a route's first
    // attribute.
    const PROTOCOL_OFFSET: u32 = HEADER_BYTES as u32 + 5;
    const TABLE_OFFSET: u32 = HEADER_BYTES as u32 + 16;
    [
        SockFilter::new(LOAD_BYTE, 0, 0, PROTOCOL_OFFSET),
        SockFilter::new(JUMP_IF_EQUAL, 0, 3, Protocol::Overlay as u32),
        SockFilter::new(LOAD_WORD, 0, 0, TABLE_OFFSET),
        SockFilter::new(JUMP_IF_EQUAL, 0, 1, POD_TABLE.to_be()),
        SockFilter::new(RETURN, 0, 0, 0),
        SockFilter::new(RETURN, 0, 0, u32::MAX),
    ]
}

/// Calls `read` for each queued notification, or with `None` if notifications were lost or
/// truncated. Returns false if more keep arriving, so that the queue could not be emptied.
pub fn drain(socket: &Socket, mut read: impl FnMut(Option<&[u8]>)) -> bool {
    let mut buffer = [0u8; 16_384];
    for _ in 0..READS_MAX {
        match recv(socket, &mut buffer[..], RecvFlags::DONTWAIT) {
            Err(Errno::AGAIN) => return true,
            Ok((length, _)) if length < buffer.len() => {
                messages(&buffer[..length]).map(Some).for_each(&mut read)
            }
            _ => read(None),
        }
    }
    false
}

fn kind(message: &[u8]) -> u16 {
    u16::from_ne_bytes([message[4], message[5]])
}

impl ChangedLinks {
    pub(crate) fn all() -> Self {
        Self([ALL_LINKS].into())
    }

    pub fn contains(&self, link: u32) -> bool {
        self.0.contains(&link) || self.0.contains(&ALL_LINKS)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the indexes of the changed interfaces, or `None` if any interface may have changed.
    pub(crate) fn indexes(&self) -> Option<&BTreeSet<u32>> {
        (!self.0.contains(&ALL_LINKS)).then_some(&self.0)
    }
}

impl HostChanges {
    pub fn merge(&mut self, other: &Self) {
        self.links.0.extend(&other.links.0);
        self.addresses.0.extend(&other.addresses.0);
        self.settings.0.extend(&other.settings.0);
        self.namespaces.extend(&other.namespaces);
    }

    /// Records a notification from [`Source::Links`]. `None` stands for a lost notification, which
    /// counts as a change to every interface.
    pub(crate) fn note_link(&mut self, message: Option<&[u8]>) {
        let link = message.and_then(link_of).unwrap_or(ALL_LINKS);
        let kind = message.map_or(LINK_MESSAGES[0], kind);
        if LINK_MESSAGES.contains(&kind) {
            self.links.0.insert(link);
        }
        if LINK_MESSAGES.contains(&kind) || ADDRESS_MESSAGES.contains(&kind) {
            self.addresses.0.insert(link);
        }
        if !ADDRESS_MESSAGES.contains(&kind) {
            self.settings.0.insert(link);
        }
    }
}

fn link_of(message: &[u8]) -> Option<u32> {
    let mut index = message.get(HEADER_BYTES + 4..)?;
    if NETCONF_MESSAGES.contains(&kind(message)) {
        index = find(index, &[NETCONFA_IFINDEX])?;
    }
    index.first_chunk().copied().map(u32::from_ne_bytes)
}

/// Returns true if the notification is about a pod's route, which listeners should ignore. Such
/// routes change whenever any pod in the cluster starts or stops. The overlay's route to a new node
/// is not ignored.
pub fn is_pods_route(message: &[u8]) -> bool {
    let Some((header, attributes)) = message[HEADER_BYTES..].split_first_chunk::<12>() else {
        return false;
    };
    let table = find(attributes, &[RTA_TABLE])
        .and_then(|bytes| bytes.try_into().ok())
        .map(u32::from_ne_bytes);
    ROUTE_MESSAGES.contains(&kind(message))
        && (header[5] == Protocol::Pods as u8
            || header[5] == Protocol::Announce as u8
            || header[5] == Protocol::Export as u8
            || header[5] == Protocol::Overlay as u8 && table == Some(POD_TABLE)
            || table == Some(LOCAL_TABLE))
}

impl RuleFilter {
    /// Returns true if a notification from [`Source::Nftables`] is relevant. `None` stands for a
    /// lost notification, which counts as a change to the base chains.
    pub fn is_relevant(&mut self, message: Option<&[u8]>) -> bool {
        let Some(message) = message else {
            self.bases_version += 1;
            self.has_nat_change = true;
            self.has_damage = true;
            return true;
        };
        self.note_damage(message);
        self.read(message) == Some(true)
    }

    /// Sets `has_damage` at the end of another program's transaction that changed a table of
    /// Berth's. Only that last notification shows who sent the transaction.
    fn note_damage(&mut self, message: &[u8]) {
        if kind(message) & 0xff == TRANSACTION_END {
            let is_foreign = message[SEQUENCE] != OWN_SEQUENCE;
            self.has_damage |= std::mem::take(&mut self.touches_own_table) && is_foreign;
        } else {
            let table = netfilter_body(message).and_then(|(_, body)| find_text(body, &[1]));
            self.touches_own_table |= table.is_some_and(is_own_table);
        }
    }

    fn read(&mut self, message: &[u8]) -> Option<bool> {
        let (family, body) = netfilter_body(message)?;
        let table = foreign_table(family, body)?;
        let changes_bases = match kind(message) & 0xff {
            // `NFT_MSG_NEWTABLE`, `NFT_MSG_DELTABLE` and `NFT_MSG_DESTROYTABLE`.
            0 | 2 | 26 => true,
            // `NFT_MSG_NEWCHAIN`. Ignore it if it only repeats a base chain that is already known.
            3 => {
                let new = ForeignChain::from_message(family, body)
                    .filter(|new| !self.bases.contains(new))?;
                self.bases
                    .retain(|known| known.table != table || known.name != new.name);
                self.bases.push(new);
                true
            }
            // `NFT_MSG_DELCHAIN` and `NFT_MSG_DESTROYCHAIN`.
            5 | 27 => {
                let name = find_text(body, &[3])?;
                let mut bases = self.bases.iter();
                bases.any(|known| known.table == table && known.name == name)
            }
            // For other messages, attribute 2 holds the name of a rule's chain or of an element's
            // set.
            _ => {
                let name = find_text(body, &[2])?;
                let has = |names: &BTreeSet<String>| names.contains(name);
                self.has_nat_change |= self.watched_nat.get(&table).is_some_and(has);
                return Some(self.watched.get(&table).is_some_and(has));
            }
        };
        self.bases_version += u64::from(changes_bases);
        self.has_nat_change |= changes_bases;
        Some(changes_bases)
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixDatagram;

    use super::*;
    use crate::kernel::MAIN;
    use crate::kernel::netlink::{Attributes, netfilter_message, request};

    /// Promise: another program's change to a table of Berth's counts as damage. The agent's own
    /// changes, and changes to other tables, do not (controls).
    #[test]
    fn only_other_programs_damage_tables() {
        let mut filter = RuleFilter::default();
        for (table, sequence, is_damage) in [
            ("berth-policy", OWN_SEQUENCE, false),
            ("filter", [0; 4], false),
            ("berth-policy", [0; 4], true),
        ] {
            let name = Attributes::new().text(1, table);
            filter.is_relevant(Some(&netfilter_message(2, 0, 1, 0, &name.0)));
            let mut end = netfilter_message(TRANSACTION_END, 0, 0, 0, &[]);
            end[SEQUENCE].copy_from_slice(&sequence);
            filter.is_relevant(Some(&end));
            assert_eq!(filter.has_damage, is_damage, "{table}");
        }
    }

    /// Promise: the socket's filter drops the overlay's routes to pods, and passes other tables' and programs' routes whole.
    #[test]
    fn only_routes_to_pods_are_filtered() -> io::Result<()> {
        let (sender, receiver) = UnixDatagram::pair()?;
        SockRef::from(&receiver).attach_filter(&route_filter())?;
        receiver.set_nonblocking(true)?;
        for (protocol, table, passes) in [
            (Protocol::Overlay, POD_TABLE, false),
            (Protocol::Overlay, MAIN, true),
            (Protocol::Terway, POD_TABLE, true),
        ] {
            let mut header = vec![0; 12];
            header[5] = protocol as u8;
            let body = Attributes(header).bytes(RTA_TABLE, &table.to_ne_bytes());
            let message = request(ROUTE_MESSAGES[0], 0, &body.0);
            sender.send(&message)?;
            let received = receiver.recv(&mut [0; 64]).ok();
            assert_eq!(received, passes.then_some(message.len()));
            assert_ne!(is_pods_route(&message), passes);
        }
        Ok(())
    }
}
