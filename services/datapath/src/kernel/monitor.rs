//! The kernel's notifications of changes: the sockets that receive them, and what each means.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use netlink_sys::Socket;
use netlink_sys::protocols::{NETLINK_NETFILTER, NETLINK_ROUTE, NETLINK_XFRM};
use rustix::io::Errno;
use rustix::net::sockopt::set_socket_recv_buffer_size_force;
use rustix::net::{RecvFlags, recv};
use socket2::{SockFilter, SockRef};

use super::foreign::LOCAL_TABLE;
use super::netlink::{HEADER_BYTES, find, find_text, messages, netfilter_body};
use super::nftables::{ForeignChain, TableId, foreign_table};
use super::{POD_TABLE, Protocol};

/// RTM_NEWLINK and RTM_DELLINK, and the same for addresses, routes and forwarding settings.
const LINK_MESSAGES: [u16; 2] = [16, 17];
const ADDRESS_MESSAGES: [u16; 2] = [20, 21];
const ROUTE_MESSAGES: [u16; 2] = [24, 25];
const NETCONF_MESSAGES: [u16; 2] = [80, 81];
const RTA_TABLE: u16 = 15;
const NETCONFA_IFINDEX: u16 = 1;
/// In place of an index: the settings "all", or filters that links share.
const ALL_LINKS: u32 = u32::MAX;
/// After an overflow of nftables' queue, all chains are listed again.
const RULES_QUEUE_BYTES: usize = 2 << 20;
/// More than a queue holds, so only a flood is cut short.
const READS_MAX: usize = 8_192;

/// Each has a socket of its own, so that a flood of routes or rules loses no news of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    Links,
    Routing,
    Ipsec,
    Nftables,
}

/// Links by their indexes. The default has none.
#[derive(Clone, Debug, Default)]
pub struct ChangedLinks(BTreeSet<u32>);

/// The details of some notifications.
#[derive(Clone, Debug, Default)]
pub struct HostChanges {
    /// The links that have come, gone or changed.
    pub links: ChangedLinks,
    /// All of `links`, and the links whose addresses have changed.
    pub addresses: ChangedLinks,
    /// All of `links`, and the links whose qdiscs, filters or forwarding settings have changed.
    pub settings: ChangedLinks,
    /// The watched pods whose routes or rules have changed.
    pub namespaces: BTreeSet<u64>,
}

/// Tells which of nftables' notifications matter. Those about kube-proxy's chains for single Services hardly ever do.
#[derive(Debug, Default)]
pub struct RuleFilter {
    /// The base chains as last listed, and those that were announced since.
    pub bases: Vec<ForeignChain>,
    /// A counter that grows with each change of a table or a base chain.
    pub bases_version: u64,
    /// The chains and sets whose changes somebody waits for.
    pub watched: BTreeMap<TableId, BTreeSet<String>>,
    /// The same for NAT. They are apart, because they change with every Service.
    pub watched_nat: BTreeMap<TableId, BTreeSet<String>>,
    /// One of `watched_nat` has changed since this was last reset.
    pub has_nat_change: bool,
}

impl Source {
    /// Subscribes in the calling thread's namespace.
    pub fn subscribe(self) -> io::Result<Socket> {
        let (protocol, groups): (_, &[u32]) = match self {
            // RTNLGRP_LINK, RTNLGRP_TC, and both families' IFADDR and NETCONF
            Self::Links => (NETLINK_ROUTE, &[1, 4, 5, 9, 24, 25]),
            // Both families' RTNLGRP ROUTE and RULE. A new address brings a local route.
            Self::Routing => (NETLINK_ROUTE, &[7, 8, 11, 19]),
            // XFRMNLGRP_POLICY
            Self::Ipsec => (NETLINK_XFRM, &[4]),
            // NFNLGRP_NFTABLES
            Self::Nftables => (NETLINK_NETFILTER, &[7]),
        };
        let mut socket = Socket::new(protocol)?;
        socket.bind_auto()?;
        for group in groups {
            socket.add_membership(*group)?;
        }
        if self == Self::Nftables {
            // A node in a user namespace may not, and makes do with the default.
            set_socket_recv_buffer_size_force(&socket, RULES_QUEUE_BYTES).ok();
        }
        if self == Self::Routing {
            // The filter only saves work, because `is_pods_route` ignores the same messages.
            SockRef::from(&socket).attach_filter(&route_filter()).ok();
        }
        Ok(socket)
    }
}

/// A classic BPF program that drops the notifications of the overlay's routes to pods. They would wake the monitor for every pod
/// of the cluster, and overflow its queue.
fn route_filter() -> [SockFilter; 6] {
    const LOAD_BYTE: u16 = 0x30;
    const LOAD_WORD: u16 = 0x20;
    const JUMP_IF_EQUAL: u16 = 0x15;
    const RETURN: u16 = 0x06;
    // A rule's message has a reserved zero in the protocol's place. The table is a route's first attribute.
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

/// Hands each waiting message to `read`, and None for those that were lost or cut. Returns false if they keep coming.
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

    /// None if any link may have changed.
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

    /// Takes a message of [`Source::Links`]. A lost one may have been about any link.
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

/// Pods' routes come and go with every pod of the cluster. The overlay's route to a new node does matter.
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
    /// Whether a message of [`Source::Nftables`] matters. A lost one may have been about a base chain.
    pub fn matters(&mut self, message: Option<&[u8]>) -> bool {
        let Some(message) = message else {
            self.bases_version += 1;
            self.has_nat_change = true;
            return true;
        };
        self.read(message) == Some(true)
    }

    fn read(&mut self, message: &[u8]) -> Option<bool> {
        let (family, body) = netfilter_body(message)?;
        let table = foreign_table(family, body)?;
        let changes_bases = match kind(message) & 0xff {
            // NFT_MSG_NEWTABLE, DELTABLE and DESTROYTABLE
            0 | 2 | 26 => true,
            // NFT_MSG_NEWCHAIN, which may repeat what is there
            3 => {
                let new = ForeignChain::of(family, body).filter(|new| !self.bases.contains(new))?;
                self.bases
                    .retain(|known| known.table != table || known.name != new.name);
                self.bases.push(new);
                true
            }
            // NFT_MSG_DELCHAIN and DESTROYCHAIN
            5 | 27 => {
                let name = find_text(body, &[3])?;
                let mut bases = self.bases.iter();
                bases.any(|known| known.table == table && known.name == name)
            }
            // A rule names its chain there, and an element its set.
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
    use crate::kernel::netlink::{Attributes, request};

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
