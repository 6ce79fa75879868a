//! Lists, looks up, adds and removes individual conntrack entries.

use std::io;
use std::net::SocketAddr;
use std::ops::RangeInclusive;

use netlink_packet_core::{NLM_F_ACK, NLM_F_CREATE, NLM_F_DUMP, NLM_F_EXCL};
use netlink_sys::protocols::NETLINK_NETFILTER;

use super::{
    ADDRESSES, ANSWERED, DELETE, DESTINATION_PORT, GET, ORIGINAL, PORTS, PROTOCOL, REPLY, STATUS,
    TCP, ZONE, ends,
};
use crate::kernel::netlink::{
    Attributes, Socket, find, find_number, netfilter_body, netfilter_message,
};
use crate::kernel::octets;

// Constants from `nfnetlink_conntrack.h`, `nf_conntrack_common.h` and `nf_conntrack_tcp.h` in
// `linux/netfilter`.
const NEW: u16 = 0x100;
pub(super) const PROTOCOL_INFO: u16 = 4;
const HELPER: u16 = 5;
pub(super) const TIMEOUT: u16 = 7;
const MARK: u16 = 8;
const SEQUENCE_ADJUSTMENT: u16 = 15;
const LABELS: u16 = 22;
pub(super) const SOURCE_PORT: u16 = 2;
pub(super) const TCP_INFO: u16 = 1;
pub(super) const TCP_STATE: u16 = 1;
const TCP_FLAGS_ORIGINAL: u16 = 4;
const TCP_FLAGS_REPLY: u16 = 5;
const ESTABLISHED: u8 = 3;
const CLOSE_WAIT: u8 = 5;
/// The conntrack TCP states of a closing connection, from `FIN_WAIT` to `CLOSE`.
const CLOSING: RangeInclusive<u8> = 4..=8;
/// The conntrack TCP flag that makes the kernel accept any sequence number.
const BE_LIBERAL: u8 = 8;
/// The conntrack TCP flag that records that a FIN was sent. Without it, conntrack does not treat a
/// later SYN with the same addresses and ports as a new connection.
const CLOSE_INIT: u8 = 4;
const ANSWERED_ASSURED_AND_CONFIRMED: u32 = 0x0e;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tuple {
    pub protocol: u8,
    pub source: SocketAddr,
    pub destination: SocketAddr,
}

/// The state of a connection in conntrack. The default value describes a connection that has no
/// entry.
#[derive(Clone, Copy, Debug, Default)]
pub struct Entry {
    pub phase: Phase,
    pub is_translated: bool,
    pub mark: u32,
}

/// The stage that a TCP connection has reached, according to conntrack.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Phase {
    /// The handshake is incomplete. This includes an entry that was closed without any reply, which
    /// a rule leaves when it rejects a repeated SYN. That entry says nothing about a later
    /// connection with the same addresses and ports.
    #[default]
    Opening,
    Established,
    Closing,
}

#[derive(Debug)]
pub struct Conntrack(Socket);

impl Tuple {
    fn reversed(self) -> Self {
        Self {
            source: self.destination,
            destination: self.source,
            ..self
        }
    }

    fn encode(self) -> Attributes {
        let source = if self.source.is_ipv6() { 3 } else { 1 };
        let addresses = Attributes::new()
            .bytes(source, &octets(self.source.ip()))
            .bytes(source + 1, &octets(self.destination.ip()));
        let ports = Attributes::new()
            .bytes(PROTOCOL, &[self.protocol])
            .bytes(SOURCE_PORT, &self.source.port().to_be_bytes())
            .bytes(DESTINATION_PORT, &self.destination.port().to_be_bytes());
        Attributes::new()
            .nested(ADDRESSES, addresses)
            .nested(PORTS, ports)
    }

    /// Decodes the tuple for one direction of a conntrack entry.
    pub(super) fn decode(entry: &[u8], direction: u16) -> Option<Self> {
        let [source, destination] = ends(entry, direction)?;
        let ports = find(entry, &[direction, PORTS])?;
        let port = |kind| Some(u16::from_be_bytes(*find(ports, &[kind])?.first_chunk()?));
        Some(Self {
            protocol: *find(ports, &[PROTOCOL])?.first()?,
            source: SocketAddr::new(source, port(SOURCE_PORT)?),
            destination: SocketAddr::new(destination, port(DESTINATION_PORT)?),
        })
    }
}

impl Conntrack {
    pub fn open() -> io::Result<Self> {
        Socket::open(NETLINK_NETFILTER).map(Self)
    }

    /// Returns the client-to-server tuples of the established TCP connections that match
    /// `is_wanted`. Connections that have NAT, a zone, a mark, a label or a helper are left out.
    pub fn established(&mut self, is_wanted: impl Fn(Tuple) -> bool) -> io::Result<Vec<Tuple>> {
        let request = netfilter_message(GET, NLM_F_DUMP, 0, 0, &[]);
        self.0.exchange(&request, |message| {
            let (_, entry) = netfilter_body(message)?;
            let state = find(entry, &[PROTOCOL_INFO, TCP_INFO, TCP_STATE])?;
            let has = |kind| {
                find(entry, &[kind]).is_some_and(|value| value.iter().any(|byte| *byte != 0))
            };
            if state != [ESTABLISHED]
                || [ZONE, MARK, LABELS, HELPER, SEQUENCE_ADJUSTMENT]
                    .into_iter()
                    .any(has)
            {
                return None;
            }
            let tuple = Tuple::decode(entry, ORIGINAL)?;
            let is_translated = Tuple::decode(entry, REPLY)?.reversed() != tuple;
            (!is_translated && is_wanted(tuple)).then_some(tuple)
        })
    }

    /// Looks up the conntrack entry whose original direction has the tuple `request`.
    pub fn find(&mut self, request: Tuple) -> io::Result<Option<Entry>> {
        let key = Attributes::new().nested(ORIGINAL, request.encode());
        let found = self.0.exchange(&message(GET, 0, request, &key), |message| {
            let (_, entry) = netfilter_body(message)?;
            Tuple::decode(entry, ORIGINAL).filter(|original| *original == request)?;
            let is_answered = find_number(entry, &[STATUS]).unwrap_or(0) & ANSWERED != 0;
            Some(Entry {
                phase: match find(entry, &[PROTOCOL_INFO, TCP_INFO, TCP_STATE]) {
                    Some([ESTABLISHED]) => Phase::Established,
                    Some([state]) if is_answered && CLOSING.contains(state) => Phase::Closing,
                    _ => Phase::Opening,
                },
                is_translated: Tuple::decode(entry, REPLY)? != request.reversed(),
                mark: find_number(entry, &[MARK]).unwrap_or(0),
            })
        });
        match found {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            found => Ok(found?.pop()),
        }
    }

    /// Sets the timeout of an existing conntrack entry. An entry that has just been deleted is not
    /// recreated.
    pub fn set_timeout(&mut self, request: Tuple, timeout_seconds: u32) -> io::Result<()> {
        let entry = Attributes::new()
            .nested(ORIGINAL, request.encode())
            .number(TIMEOUT, timeout_seconds);
        ignore(
            io::ErrorKind::NotFound,
            self.change(NEW, 0, request, &entry),
        )
    }

    /// Adds a conntrack entry without NAT for a connection that is already in progress. It replaces
    /// any entry with the same addresses and ports.
    ///
    /// With `Phase::Closing`, the entry describes a connection that one end has closed, so
    /// conntrack expects just one more FIN.
    pub fn insert(
        &mut self,
        request: Tuple,
        phase: Phase,
        timeout_seconds: u32,
        mark: u32,
    ) -> io::Result<()> {
        let mut entry = Attributes::new()
            .nested(ORIGINAL, request.encode())
            .nested(REPLY, request.reversed().encode())
            .number(STATUS, ANSWERED_ASSURED_AND_CONFIRMED)
            .number(TIMEOUT, timeout_seconds);
        if mark != 0 {
            entry = entry.number(MARK, mark);
        }
        if request.protocol == TCP {
            let (state, flags) = match phase {
                Phase::Closing => (CLOSE_WAIT, BE_LIBERAL | CLOSE_INIT),
                Phase::Opening | Phase::Established => (ESTABLISHED, BE_LIBERAL),
            };
            // Each flags attribute has two bytes: the flags, and a mask of the flags to set.
            let tcp = Attributes::new()
                .bytes(TCP_STATE, &[state])
                .bytes(TCP_FLAGS_ORIGINAL, &[flags; 2])
                .bytes(TCP_FLAGS_REPLY, &[flags; 2]);
            entry = entry.nested(PROTOCOL_INFO, Attributes::new().nested(TCP_INFO, tcp));
        }
        let add = |own: &mut Self| own.change(NEW, NLM_F_CREATE | NLM_F_EXCL, request, &entry);
        match add(self) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                self.remove(request)?;
                self.remove(request.reversed())?;
                // A packet may have recreated the entry in the meantime, which is not an error.
                ignore(io::ErrorKind::AlreadyExists, add(self))
            }
            added => added,
        }
    }

    /// Deletes the conntrack entry that has `tuple` in either direction, if there is one.
    pub fn remove(&mut self, tuple: Tuple) -> io::Result<()> {
        let key = Attributes::new().nested(ORIGINAL, tuple.encode());
        ignore(io::ErrorKind::NotFound, self.change(DELETE, 0, tuple, &key))
    }

    fn change(&mut self, kind: u16, flags: u16, tuple: Tuple, body: &Attributes) -> io::Result<()> {
        self.0
            .exchange(&message(kind, flags, tuple, body), |_| None::<()>)
            .map(drop)
    }
}

fn message(kind: u16, flags: u16, tuple: Tuple, body: &Attributes) -> Vec<u8> {
    let family = if tuple.source.is_ipv6() { 10 } else { 2 };
    netfilter_message(kind, flags | NLM_F_ACK, family, 0, &body.0)
}

fn ignore(kind: io::ErrorKind, outcome: io::Result<()>) -> io::Result<()> {
    match outcome {
        Err(error) if error.kind() == kind => Ok(()),
        other => other,
    }
}
