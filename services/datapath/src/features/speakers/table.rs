//! Builds the nftables table that records other programs' connections to Berth's BGP routers. This
//! module does no I/O.

use std::net::SocketAddr;

use super::{BGP_PORT, OWN_PRIORITY, Peering};
use crate::kernel::nftables::{
    Chain, Family, Field, Hook, Key, RECENT_MAX, Rule, Set, SetKind, Step, Table, TableId,
};
use crate::kernel::tcp::Ends;
use crate::kernel::{from_octets, octets};

const TCP: u8 = 6;
const SYN: u8 = 0x02;
const ACK: u8 = 0x10;
/// The offset of the header length field in a TCP header.
const HEADER_WORDS_OFFSET: u8 = 12;
const FLAGS_OFFSET: u8 = 13;
/// The marker that every BGP message starts with.
const MARKER: [u8; 16] = [0xff; 16];
/// The offset of the type field in a BGP message.
const TYPE_OFFSET: u8 = 18;
/// The type of a BGP NOTIFICATION message.
const NOTIFICATION: u8 = 3;
/// The priority of the output chain. It runs before conntrack, and before any firewall can drop the
/// packet.
const HOOK_PRIORITY: i32 = -400;

/// The kinds of BGP activity that the table records. Each kind has one IPv4 and one IPv6 set.
#[derive(Clone, Copy)]
pub enum Activity {
    /// Connections over which another program has sent a BGP message.
    Speaking,
    /// Pairs of local address and router for which another program has just sent a SYN.
    Dialing,
    /// Connections whose first SYN this table has dropped on purpose, to delay them.
    Delayed,
}

impl Activity {
    pub fn name(self, is_ipv6: bool) -> String {
        let name = ["speaking", "dialing", "delayed"][self as usize];
        format!("{name}{}", if is_ipv6 { 6 } else { 4 })
    }

    fn set(self, is_ipv6: bool) -> Set {
        let connection = Key::Connection { is_ipv6 };
        let flow = Key::Flow {
            is_ipv6,
            has_port: true,
        };
        let (key, timeout_ms) = match self {
            // The timeout exceeds BGP's usual restart time and ConnectRetry time, which are both
            // 120 s.
            Self::Speaking => (connection, 130_000),
            // The timeout covers TCP's first retransmission of a SYN, which comes after one second.
            Self::Dialing => (flow, 3_000),
            // The timeout is longer than the total time for which TCP retransmits a SYN.
            Self::Delayed => (connection, 140_000),
        };
        Set {
            name: self.name(is_ipv6),
            key,
            kind: SetKind::RecentFor {
                timeout_ms,
                size: RECENT_MAX,
            },
            elements: Default::default(),
        }
    }

    fn fields(self, is_ipv6: bool) -> Vec<Field> {
        let third = match self {
            Self::Dialing => Field::Protocol,
            Self::Speaking | Self::Delayed => Field::SourcePort,
        };
        vec![
            Field::Source { is_ipv6 },
            Field::Destination { is_ipv6 },
            third,
            Field::DestinationPort,
        ]
    }

    fn lookup(self, is_ipv6: bool) -> Step {
        Step::lookup(self.fields(is_ipv6), &self.name(is_ipv6))
    }

    fn record(self, is_ipv6: bool) -> Step {
        Step::Record(self.fields(is_ipv6), self.name(is_ipv6))
    }
}

pub fn id() -> TableId {
    TableId::new(Family::Inet, "berth-bgp")
}

pub fn table<'a>(peerings: impl Iterator<Item = &'a Peering>) -> Table {
    let mut table = Table::empty(id());
    let output = Vec::from_iter(peerings.flat_map(jumps));
    if output.is_empty() {
        return table;
    }
    table
        .chains
        .push(Chain::filter("output", Hook::Output, HOOK_PRIORITY, output));
    for is_ipv6 in [false, true] {
        let sets = [Activity::Speaking, Activity::Dialing, Activity::Delayed];
        table.sets.extend(sets.map(|seen| seen.set(is_ipv6)));
        table.chains.push(other_speakers_chain(is_ipv6));
    }
    table
}

fn chain_name(is_ipv6: bool) -> &'static str {
    if is_ipv6 { "others6" } else { "others4" }
}

/// Builds two rules that send other programs' BGP packets to the recording chain: one for
/// connections to the router, and one for connections from it.
fn jumps(peering: &Peering) -> [Rule; 2] {
    let is_ipv6 = peering.local.is_ipv6();
    let ports = [
        Field::DestinationPort.is(&peering.router.port().to_be_bytes()),
        Field::SourcePort.is(&BGP_PORT.to_be_bytes()),
    ];
    ports.map(|port| {
        Rule::from([
            Field::Protocol.is(&[TCP]),
            port,
            Step::family(is_ipv6),
            Step::source(peering.local.into()),
            Step::destination(peering.router.ip().into()),
            !Field::Priority.is(&OWN_PRIORITY.to_ne_bytes()),
            Step::Goto(chain_name(is_ipv6).into()),
        ])
    })
}

fn other_speakers_chain(is_ipv6: bool) -> Chain {
    let is_syn = || has_bits(FLAGS_OFFSET, SYN | ACK, SYN);
    let mut rules = vec![
        // Drop the first SYN of another BGP speaker. That gives Berth time to close its own session
        // before TCP retransmits the SYN. Otherwise the router could refuse the second connection,
        // and that speaker would wait for minutes before retrying.
        vec![
            is_syn(),
            !Activity::Dialing.lookup(is_ipv6),
            !Activity::Delayed.lookup(is_ipv6),
            Activity::Dialing.record(is_ipv6),
            Activity::Delayed.record(is_ipv6),
            Step::Drop,
        ],
        vec![is_syn(), Activity::Dialing.record(is_ipv6), Step::Accept],
        // Refresh the entry with every packet, so that its timeout counts from the end of the
        // connection.
        vec![
            Activity::Speaking.lookup(is_ipv6),
            Activity::Speaking.record(is_ipv6),
            Step::Accept,
        ],
    ];
    // Record connections whose payload starts with a BGP message. Older kernels cannot locate the
    // TCP payload, so there is one rule for each possible TCP header length.
    rules.extend((5..16).map(|words| {
        vec![
            has_bits(HEADER_WORDS_OFFSET, 0xf0, words << 4),
            has_bytes(words * 4, &MARKER),
            // Ignore NOTIFICATION messages, because a listener may send one just to reject the
            // router's connection.
            !has_bytes(words * 4 + TYPE_OFFSET, &[NOTIFICATION]),
            Activity::Speaking.record(is_ipv6),
        ]
    }));
    // Start every rule with matches on the IP family and on TCP. Without them, `nft` would list the
    // table in a form that it cannot parse again.
    let context = [Step::family(is_ipv6), Field::Protocol.is(&[TCP])];
    let rules = rules
        .iter()
        .map(|steps| Rule::from([&context[..], steps].concat()));
    Chain::regular(chain_name(is_ipv6), rules.collect())
}

fn has_bytes(offset: u8, value: &[u8]) -> Step {
    let bytes = value.len() as u8;
    Field::Transport { offset, bytes }.is(value)
}

fn has_bits(offset: u8, mask: u8, value: u8) -> Step {
    Step::Compare {
        field: Field::Transport { offset, bytes: 1 },
        mask: Some(vec![mask]),
        is_equal: true,
        value: vec![value],
    }
}

pub fn key(ends: Ends) -> Vec<u8> {
    let port = |end: SocketAddr| [end.port().to_be_bytes(), [0; 2]].concat();
    [
        octets(ends.local.ip()),
        octets(ends.peer.ip()),
        port(ends.local),
        port(ends.peer),
    ]
    .concat()
}

/// Decodes a set key into the two ends of a connection. The local port is meaningless in keys from
/// the [`Activity::Dialing`] sets.
pub fn read_key(key: &[u8]) -> Option<Ends> {
    let (addresses, ports) = key.split_last_chunk::<8>()?;
    let (local, peer) = addresses.split_at(addresses.len() / 2);
    let end = |address: &[u8], port: &[u8]| {
        let port = u16::from_be_bytes(*port.first_chunk()?);
        Some(SocketAddr::new(from_octets(address)?, port))
    };
    Some(Ends {
        local: end(local, ports)?,
        peer: end(peer, &ports[4..])?,
    })
}
