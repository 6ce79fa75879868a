//! Reads and changes the kernel's connection tracking (conntrack) table. Most functions here delete
//! outdated entries, such as those that would keep translating packets for a pod that is gone.

pub mod activity;
mod entries;
pub mod services;
pub mod untranslated;

pub use entries::{Conntrack, Phase, Tuple};

use std::io;
use std::net::{IpAddr, SocketAddr};

use netlink_packet_core::{NLM_F_ACK, NLM_F_DUMP};
use netlink_sys::protocols::NETLINK_NETFILTER;

use super::netlink::{Attributes, Socket, find, find_number, netfilter_body, netfilter_message};
use super::{from_octets, octets};

// Message types and attribute numbers from `linux/netfilter/nfnetlink_conntrack.h`.
const GET: u16 = 0x101;
const DELETE: u16 = 0x102;
const ORIGINAL: u16 = 1;
const REPLY: u16 = 2;
const STATUS: u16 = 3;
const ID: u16 = 12;
const ZONE: u16 = 18;
const FILTER: u16 = 25;
const ADDRESSES: u16 = 1;
const PORTS: u16 = 2;
const PROTOCOL: u16 = 1;
const SOURCE_PORT: u16 = 2;
const DESTINATION_PORT: u16 = 3;
const ICMP_ID: u16 = 4;
const ICMPV6_ID: u16 = 7;
// Flags that select which fields a dump filter compares. They are defined in the kernel's
// `nf_conntrack_netlink.c`.
const BY_SOURCE: u32 = 1 << 0;
const BY_PROTOCOL_AND_DESTINATION_PORT: u32 = 1 << 3 | 1 << 5;
// Bits in the status of a conntrack entry.
const ANSWERED: u32 = 1 << 1;
const DESTINATION_TRANSLATED: u32 = 1 << 5;
pub const TCP: u8 = 6;
pub const UDP: u8 = 17;
pub const SCTP: u8 = 132;

/// A tracked connection, with the addresses that its first packet had.
pub struct Flow {
    pub source: IpAddr,
    pub destination: IpAddr,
    pub protocol: u8,
    pub is_answered: bool,
}

/// A tracked connection, with the addresses that the server sees after NAT.
#[derive(Clone, Copy, Debug)]
pub struct Translation {
    /// The source address before NAT.
    pub source: IpAddr,
    /// The source address and port that the server sees. For a ping, the port is the ICMP
    /// identifier.
    pub seen_as: SocketAddr,
    /// The server's real address and port, after any Service address has been translated. For a
    /// ping, the port is 0.
    pub destination: SocketAddr,
    pub protocol: u8,
    pub is_answered: bool,
}

/// Calls `visit` for each conntrack entry of one IP family, and deletes the entries for which it
/// returns true. An entry may be visited twice.
pub fn sweep(is_ipv6: bool, mut visit: impl FnMut(&Translation) -> bool) -> io::Result<()> {
    delete(is_ipv6, Attributes::new(), |entry| {
        translation(entry).is_some_and(|translation| visit(&translation))
    })
}

/// Calls `visit` with the source and destination address of each connection that has had a reply.
/// If NAT has changed an address, both the original and the translated address are visited.
pub fn visit_answered(mut visit: impl FnMut(IpAddr)) -> io::Result<()> {
    let request = netfilter_message(GET, NLM_F_DUMP, 0, 0, &[]);
    let listed = Socket::open(NETLINK_NETFILTER)?.exchange(&request, |message| {
        let (_, entry) = netfilter_body(message)?;
        if find_number(entry, &[STATUS])? & ANSWERED != 0 {
            let both = [ends(entry, ORIGINAL)?, ends(entry, REPLY)?];
            both.into_iter().flatten().for_each(&mut visit);
        }
        None::<()>
    });
    listed.map(drop)
}

fn translation(entry: &[u8]) -> Option<Translation> {
    let [source, _] = ends(entry, ORIGINAL)?;
    let [destination, seen_as] = ends(entry, REPLY)?;
    let port = |kind| {
        Some(u16::from_be_bytes(
            *find(entry, &[REPLY, PORTS, kind])?.first_chunk()?,
        ))
    };
    let own_port = [DESTINATION_PORT, ICMP_ID, ICMPV6_ID]
        .into_iter()
        .find_map(port);
    Some(Translation {
        source,
        seen_as: SocketAddr::new(seen_as, own_port.unwrap_or(0)),
        destination: SocketAddr::new(destination, port(SOURCE_PORT).unwrap_or(0)),
        protocol: *find(entry, &[ORIGINAL, PORTS, PROTOCOL])?.first()?,
        is_answered: find_number(entry, &[STATUS])? & ANSWERED != 0,
    })
}

/// Deletes the conntrack entries that match the given predicate. Connections with DNAT, such as
/// those to Services and host ports, are never deleted.
pub fn delete_flows(is_ipv6: bool, should_delete: impl Fn(&Flow) -> bool) -> io::Result<()> {
    delete(is_ipv6, Attributes::new(), |entry| {
        flow(entry).is_some_and(|flow| should_delete(&flow))
    })
}

/// Deletes the conntrack entries of connections to `address` that have had no reply. Connections
/// with DNAT, such as those to Services and host ports, are never deleted.
pub fn delete_unanswered(address: IpAddr) -> io::Result<()> {
    let is_meant = |flow: &Flow| flow.destination == address && !flow.is_answered;
    if address.is_ipv6() {
        return delete_flows(true, is_meant);
    }
    let source = Attributes::new().bytes(1, &octets(address));
    let tuple = Attributes::new().nested(ADDRESSES, source);
    delete(false, filter(REPLY, tuple, BY_SOURCE), |entry| {
        flow(entry).is_some_and(|flow| is_meant(&flow))
    })
}

/// Deletes the conntrack entries of datagram flows (anything but TCP and SCTP) whose source address
/// was changed by NAT.
///
/// An entry is deleted only if `should_delete` returns true. That function receives the flow's real
/// source and destination addresses.
pub fn delete_translated_datagrams(
    is_ipv6: bool,
    should_delete: impl Fn(IpAddr, IpAddr) -> bool,
) -> io::Result<()> {
    let is_outdated = |entry: &[u8]| {
        let [source, _] = ends(entry, ORIGINAL)?;
        let [destination, seen_as] = ends(entry, REPLY)?;
        let protocol = find(entry, &[ORIGINAL, PORTS, PROTOCOL])?.first()?;
        Some(
            source != seen_as
                && ![TCP, SCTP].contains(protocol)
                && should_delete(source, destination),
        )
    };
    delete(is_ipv6, Attributes::new(), |entry| {
        is_outdated(entry) == Some(true)
    })
}

/// Returns the source and destination address of one direction of a conntrack entry.
fn ends(entry: &[u8], direction: u16) -> Option<[IpAddr; 2]> {
    let addresses = find(entry, &[direction, ADDRESSES])?;
    let address = |ipv4, ipv6| from_octets(find(addresses, &[ipv4]).or(find(addresses, &[ipv6]))?);
    Some([address(1, 3)?, address(2, 4)?])
}

fn flow(entry: &[u8]) -> Option<Flow> {
    let status = find_number(entry, &[STATUS])?;
    let [source, destination] = ends(entry, ORIGINAL)?;
    (status & DESTINATION_TRANSLATED == 0).then_some(Flow {
        source,
        destination,
        protocol: *find(entry, &[ORIGINAL, PORTS, PROTOCOL])?.first()?,
        is_answered: status & ANSWERED != 0,
    })
}

/// Deletes the conntrack entries of all connections in which `address` is the client or the server.
pub fn delete_address(address: IpAddr) -> io::Result<()> {
    let source = if address.is_ipv6() { 3 } else { 1 };
    let bytes = octets(address);
    let is_meant = |entry: &[u8]| {
        let has = |tuple: &u16| find(entry, &[*tuple, ADDRESSES, source]) == Some(&bytes);
        [ORIGINAL, REPLY].iter().any(has)
    };
    if address.is_ipv6() {
        // For IPv6, list all entries and filter them here. Older kernels have a bug that inverts
        // the result of filtering by an IPv6 address.
        return delete(true, Attributes::new(), is_meant);
    }
    [ORIGINAL, REPLY].into_iter().try_for_each(|direction| {
        let tuple = Attributes::new().nested(ADDRESSES, Attributes::new().bytes(source, &bytes));
        delete(false, filter(direction, tuple, BY_SOURCE), is_meant)
    })
}

/// Deletes the conntrack entries of UDP flows to `port`.
///
/// This is needed when a host port is created. A client that was already sending to that port has
/// an entry without NAT, so its packets would never reach the pod.
pub fn delete_udp_port(is_ipv6: bool, port: u16) -> io::Result<()> {
    let ports = Attributes::new()
        .bytes(PROTOCOL, &[UDP])
        .bytes(DESTINATION_PORT, &port.to_be_bytes());
    let tuple = Attributes::new().nested(PORTS, ports);
    let is_meant = |entry: &[u8]| {
        find(entry, &[ORIGINAL, PORTS, PROTOCOL]) == Some(&[UDP])
            && find(entry, &[ORIGINAL, PORTS, DESTINATION_PORT]) == Some(&port.to_be_bytes())
    };
    let filter = filter(ORIGINAL, tuple, BY_PROTOCOL_AND_DESTINATION_PORT);
    delete(is_ipv6, filter, is_meant)
}

fn filter(direction: u16, tuple: Attributes, bits: u32) -> Attributes {
    let flags = Attributes::new().bytes(direction, &bits.to_ne_bytes());
    Attributes::new()
        .nested(direction, tuple)
        .nested(FILTER, flags)
}

/// Deletes the conntrack entries for which `should_delete` returns true. `filter` is passed to the
/// kernel only to shorten the listing.
fn delete(
    is_ipv6: bool,
    filter: Attributes,
    mut should_delete: impl FnMut(&[u8]) -> bool,
) -> io::Result<()> {
    let socket = &mut Socket::open(NETLINK_NETFILTER)?;
    let family = if is_ipv6 { 10 } else { 2 };
    let request = netfilter_message(GET, NLM_F_DUMP, family, 0, &filter.0);
    let found = socket.exchange(&request, |message| {
        let (_, entry) = netfilter_body(message).filter(|(_, entry)| should_delete(entry))?;
        // Always include the entry's tuple in the delete request. A request without one would flush
        // the whole table.
        let tuple = Attributes(find(entry, &[ORIGINAL])?.to_vec());
        let more = [ID, ZONE].map(|kind| Some((kind, find(entry, &[kind])?)));
        let key = Attributes::new().nested(ORIGINAL, tuple);
        let more = more.into_iter().flatten();
        Some(more.fold(key, |key, (kind, value)| key.bytes(kind, value)))
    })?;
    for key in found {
        let request = netfilter_message(DELETE, NLM_F_ACK, family, 0, &key.0);
        match socket.exchange(&request, |_| None::<()>) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(())
}
