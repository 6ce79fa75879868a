//! Iterates over all conntrack entries, and reports how long each has been idle. The entries are
//! streamed, and are not kept in memory.

use std::io;
use std::net::IpAddr;

use netlink_packet_core::NLM_F_DUMP;
use netlink_sys::protocols::NETLINK_NETFILTER;

use super::entries::{PROTOCOL_INFO, SOURCE_PORT, TCP_INFO, TCP_STATE, TIMEOUT};
use super::{ADDRESSES, ANSWERED, GET, ORIGINAL, PORTS, PROTOCOL, REPLY, SCTP, STATUS, TCP, UDP};
use crate::kernel::netlink::{
    Socket, attributes, find, find_number, netfilter_body, netfilter_message,
};
use crate::kernel::{from_octets, read_sysctl};

const ICMP: u8 = 1;
const ICMPV6: u8 = 58;
// TCP connection states from the kernel's `nf_conntrack_tcp.h`.
const SYN_SENT: u8 = 1;
const SYN_RECV: u8 = 2;
const LAST_ACK: u8 = 6;
const TIME_WAIT: u8 = 7;
const CLOSE: u8 = 8;

/// Identifies the connections from one client to one port of one server. The destination is the
/// real server, after DNAT.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Pair {
    pub source: IpAddr,
    /// The source address that the server sees, after NAT.
    pub seen_as: IpAddr,
    pub destination: IpAddr,
    pub protocol: u8,
    pub port: u16,
}

pub struct Activity<'a> {
    entry: &'a [u8],
    pub protocol: u8,
    pub is_answered: bool,
    /// True if the entry is an established or half-closed TCP connection, or an ongoing stream of
    /// datagrams.
    pub is_open: bool,
    /// A lower bound for the time since the last packet. It is 0 for an open TCP connection, which
    /// always counts as in use.
    pub idle_seconds: u32,
    pub expires_in_seconds: u32,
}

/// The conntrack timeouts of this network namespace, in seconds. Every packet resets its entry's
/// timeout, so the remaining time shows when the last packet passed.
pub struct Timeouts {
    syn_sent: u32,
    syn_recv: u32,
    last_ack: u32,
    time_wait: u32,
    close: u32,
    udp: u32,
    udp_stream: u32,
    icmp: u32,
    icmpv6: u32,
}

impl Timeouts {
    /// Reads the conntrack timeouts from the sysctls. A timeout that cannot be read is set to 0.
    /// Conntrack entries with that timeout then appear to have just been used.
    pub fn read() -> Self {
        let read = |name: &str| {
            let text = read_sysctl(&format!("netfilter/nf_conntrack_{name}"));
            text.and_then(|text| text.parse().ok()).unwrap_or(0)
        };
        Self {
            syn_sent: read("tcp_timeout_syn_sent"),
            syn_recv: read("tcp_timeout_syn_recv"),
            last_ack: read("tcp_timeout_last_ack"),
            time_wait: read("tcp_timeout_time_wait"),
            close: read("tcp_timeout_close"),
            udp: read("udp_timeout"),
            udp_stream: read("udp_timeout_stream"),
            icmp: read("icmp_timeout"),
            icmpv6: read("icmpv6_timeout"),
        }
    }

    /// Returns the minimum time for which a conntrack entry remains after its connection has ended.
    pub fn shortest_seconds(&self) -> u32 {
        self.close.min(self.time_wait).min(self.udp)
    }
}

pub fn visit(timeouts: &Timeouts, mut each: impl FnMut(Activity<'_>)) -> io::Result<()> {
    let request = netfilter_message(GET, NLM_F_DUMP, 0, 0, &[]);
    let visited = Socket::open(NETLINK_NETFILTER)?.exchange(&request, |message| {
        each(Activity::decode(netfilter_body(message)?.1, timeouts)?);
        None::<()>
    });
    visited.map(drop)
}

impl<'a> Activity<'a> {
    fn decode(entry: &'a [u8], timeouts: &Timeouts) -> Option<Self> {
        let protocol = *find(entry, &[ORIGINAL, PORTS, PROTOCOL])?.first()?;
        let is_answered = find_number(entry, &[STATUS])? & ANSWERED != 0;
        // An entry that is offloaded to a flowtable may have no timeout and no TCP state.
        let expires_in_seconds = find_number(entry, &[TIMEOUT]).unwrap_or(u32::MAX);
        let (is_lasting, timeout_seconds) = match protocol {
            TCP => match find(entry, &[PROTOCOL_INFO, TCP_INFO, TCP_STATE]) {
                Some([SYN_SENT]) => (false, timeouts.syn_sent),
                Some([SYN_RECV]) => (false, timeouts.syn_recv),
                Some([LAST_ACK]) => (false, timeouts.last_ack),
                Some([TIME_WAIT]) => (false, timeouts.time_wait),
                Some([CLOSE]) => (false, timeouts.close),
                _ => (true, 0),
            },
            UDP if expires_in_seconds > timeouts.udp => (true, timeouts.udp_stream),
            UDP => (false, timeouts.udp.min(timeouts.udp_stream)),
            ICMP => (false, timeouts.icmp),
            ICMPV6 => (false, timeouts.icmpv6),
            _ => (true, 0),
        };
        Some(Self {
            entry,
            protocol,
            is_answered,
            is_open: is_lasting && is_answered,
            // Add one second, because the kernel rounds the remaining time down.
            idle_seconds: timeout_seconds.saturating_sub(expires_in_seconds.saturating_add(1)),
            expires_in_seconds,
        })
    }

    /// Decodes the entry's addresses and port. This is done only on demand, because most entries on
    /// a busy node belong to connections that ended long ago.
    ///
    /// The decoding assumes that the kernel lists the source address before the destination.
    pub fn pair(&self) -> Option<Pair> {
        let reply = find(self.entry, &[REPLY])?;
        let mut requested = attributes(find(self.entry, &[ORIGINAL, ADDRESSES])?);
        let mut replied = attributes(find(reply, &[ADDRESSES])?);
        let port = match self.protocol {
            TCP | UDP | SCTP => *find(reply, &[PORTS, SOURCE_PORT])?.first_chunk()?,
            _ => [0; 2],
        };
        Some(Pair {
            source: from_octets(requested.next()?.1)?,
            destination: from_octets(replied.next()?.1)?,
            seen_as: from_octets(replied.next()?.1)?,
            protocol: self.protocol,
            port: u16::from_be_bytes(port),
        })
    }
}
