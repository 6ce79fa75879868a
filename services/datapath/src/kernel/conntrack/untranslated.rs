//! Deletes the conntrack entries of flows without DNAT, so that their next packets pass the NAT
//! chains again.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::thread::sleep;
use std::time::Duration;

use netlink_packet_core::NLM_F_ACK;
use netlink_sys::protocols::NETLINK_NETFILTER;

use super::entries::{PROTOCOL_INFO, TCP_INFO, TCP_STATE};
use super::{
    DELETE, DESTINATION_PORT, GET, ID, ORIGINAL, PORTS, REPLY, SCTP, TCP, ZONE, delete, flow,
};
use crate::kernel::netlink::{Attributes, Socket, find, netfilter_body, netfilter_message};

/// The conntrack state of a TCP connection whose SYN has had no answer.
const SYN_SENT: u8 = 1;
/// How long to wait, after deleting conntrack entries, for reply packets that were still in flight.
const REPLIES_ARRIVE_WITHIN: Duration = Duration::from_millis(50);
/// The maximum number of rounds in which [`delete_reversed`] deletes conntrack entries. After each
/// deletion, the flow's next packet creates a new entry. If that packet is a reply, the entry has
/// the wrong direction, and another round is needed. On a busy flow, that happens about half the
/// time.
const ATTEMPTS_MAX: usize = 16;

/// The addresses, protocol and destination port of a flow's first packet.
#[derive(Clone, Copy, Debug)]
pub struct FirstPacket {
    pub source: IpAddr,
    pub destination: IpAddr,
    pub protocol: u8,
    /// The destination port, or 0 if the protocol has no ports.
    pub port: u16,
}

/// Deletes the conntrack entries for which `should_restart` returns true, so that their flows pass
/// the NAT chains again. Entries with DNAT are kept. TCP and SCTP connections that have had a reply
/// are kept too, because changing their destination now would break them.
pub fn restart(is_ipv6: bool, should_restart: impl Fn(&FirstPacket) -> bool) -> io::Result<()> {
    let mut opening = Vec::new();
    let mut replies = BTreeSet::new();
    delete(is_ipv6, Attributes::new(), |entry| {
        let Some(first) = first_packet(entry).filter(&should_restart) else {
            return false;
        };
        if [TCP, SCTP].contains(&first.protocol) {
            opening.extend(key(entry).filter(|_| is_opening(entry)));
            return false;
        }
        replies.extend(find(entry, &[REPLY]).map(<[u8]>::to_vec));
        true
    })?;
    delete_if_still_opening(is_ipv6, &opening)?;
    delete_reversed(is_ipv6, &replies)
}

/// Returns the first packet of an entry's flow, or `None` if the flow has DNAT.
fn first_packet(entry: &[u8]) -> Option<FirstPacket> {
    let flow = flow(entry)?;
    let port = find(entry, &[ORIGINAL, PORTS, DESTINATION_PORT]).and_then(<[u8]>::first_chunk);
    Some(FirstPacket {
        source: flow.source,
        destination: flow.destination,
        protocol: flow.protocol,
        port: port.copied().map_or(0, u16::from_be_bytes),
    })
}

/// Returns true if a TCP or SCTP connection is still waiting for its first reply. A TCP connection
/// must also be in the state `SYN_SENT`. Otherwise, an established connection would look unanswered
/// if conntrack sees only one of its directions.
fn is_opening(entry: &[u8]) -> bool {
    let state = find(entry, &[PROTOCOL_INFO, TCP_INFO, TCP_STATE]);
    flow(entry).is_some_and(|flow| {
        !flow.is_answered && (flow.protocol == SCTP || state == Some(&[SYN_SENT]))
    })
}

/// Returns the netlink attributes that identify an entry in a request.
fn key(entry: &[u8]) -> Option<Attributes> {
    let tuple = Attributes(find(entry, &[ORIGINAL])?.to_vec());
    let mut key = Attributes::new().nested(ORIGINAL, tuple);
    for kind in [ID, ZONE] {
        if let Some(value) = find(entry, &[kind]) {
            key = key.bytes(kind, value);
        }
    }
    Some(key)
}

/// Deletes each conntrack entry in `keys` if its connection has still had no reply. Listing a large
/// conntrack table takes time, and a connection may have become established since it was listed. So
/// each entry is read again just before the deletion.
fn delete_if_still_opening(is_ipv6: bool, keys: &[Attributes]) -> io::Result<()> {
    let mut socket = Socket::open(NETLINK_NETFILTER)?;
    let family = if is_ipv6 { 10 } else { 2 };
    let mut send = |kind, key: &Attributes| {
        let request = netfilter_message(kind, NLM_F_ACK, family, 0, &key.0);
        let read = |message: &[u8]| is_opening(netfilter_body(message)?.1).then_some(());
        match socket.exchange(&request, read) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            found => Ok::<_, io::Error>(!found?.is_empty()),
        }
    };
    for key in keys {
        if send(GET, key)? {
            send(DELETE, key)?;
        }
    }
    Ok(())
}

/// Deletes conntrack entries that were recreated with client and server swapped. `replies` has the
/// reply tuples of the entries that we have just deleted. A swapped entry has one of those tuples
/// as its original direction.
///
/// Conntrack creates a swapped entry if the first packet after the deletion comes from the server.
/// The client's packets then count as replies, and never go through the NAT chains.
fn delete_reversed(is_ipv6: bool, replies: &BTreeSet<Vec<u8>>) -> io::Result<()> {
    let mut may_have_more = !replies.is_empty();
    for _ in 0..ATTEMPTS_MAX {
        if !std::mem::take(&mut may_have_more) {
            break;
        }
        sleep(REPLIES_ARRIVE_WITHIN);
        delete(is_ipv6, Attributes::new(), |entry| {
            let is_reversed = find(entry, &[ORIGINAL]).is_some_and(|tuple| replies.contains(tuple));
            may_have_more |= is_reversed;
            is_reversed
        })?;
    }
    Ok(())
}
