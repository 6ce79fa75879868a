//! How the kernel records denied packets: a counter for all, and small sets that count them by addresses and port.
//!
//! A flood costs the agent nothing, because no packet reaches it. It reads the sets, and a full set takes no more.

use std::collections::BTreeMap;
use std::io;

use berth_proto::v1::Denial;

use super::{Direction, id};
use crate::Transport;
use crate::kernel::nftables::{Field, Key, Nftables, RecordedFlow, Rule, Set, SetKind, Step};

/// What the kernel has denied since the last look.
#[derive(Debug, Default)]
pub struct Denials {
    pub ingress_packets: u64,
    pub egress_packets: u64,
    /// As many kinds of them as the kernel's sets had room for.
    pub recent: Vec<Denial>,
}

/// One table's counters at the last look.
#[derive(Debug, Default)]
pub struct Counters(BTreeMap<Direction, (u64, BTreeMap<RecordedFlow, u64>)>);

#[derive(Clone, Copy)]
struct Shape {
    is_ipv6: bool,
    has_port: bool,
}

fn shapes() -> impl Iterator<Item = Shape> {
    let both = |is_ipv6| [true, false].map(|has_port| Shape { is_ipv6, has_port });
    [false, true].into_iter().flat_map(both)
}

pub fn chain(direction: Direction) -> String {
    format!("record_{}", direction.name())
}

pub fn sets(direction: Direction) -> impl Iterator<Item = Set> {
    shapes().map(move |shape| Set {
        name: shape.set(direction),
        key: Key::Flow {
            is_ipv6: shape.is_ipv6,
            has_port: shape.has_port,
        },
        kind: SetKind::Recent,
        elements: Default::default(),
    })
}

/// The first one counts all packets.
pub fn rules(direction: Direction) -> Vec<Rule> {
    let transports = [Transport::Tcp, Transport::Udp, Transport::Sctp];
    let transports = transports.map(|transport| Field::Protocol.is(&[transport as u8]));
    let mut rules = vec![Rule::from([Step::Count])];
    for shape in shapes() {
        let (family, record) = (Step::family(shape.is_ipv6), shape.record(direction));
        if shape.has_port {
            let rule = |is: &Step| Rule::from([family.clone(), is.clone(), record.clone()]);
            rules.extend(transports.iter().map(rule));
        } else {
            let others = transports.clone().map(|is| !is);
            rules.push([&[family][..], &others, &[record]].concat().into());
        }
    }
    rules
}

impl Shape {
    fn set(self, direction: Direction) -> String {
        let family = if self.is_ipv6 { 6 } else { 4 };
        let ports = if self.has_port { "_ports" } else { "" };
        format!("recent_{}{family}{ports}", direction.name())
    }

    fn record(self, direction: Direction) -> Step {
        let is_ipv6 = self.is_ipv6;
        let (source, destination) = (Field::Source { is_ipv6 }, Field::Destination { is_ipv6 });
        let mut fields = vec![source, destination, Field::Protocol];
        fields.extend(self.has_port.then_some(Field::DestinationPort));
        Step::Record(fields, self.set(direction))
    }
}

fn protocol_name(number: u8) -> String {
    match number {
        1 => "ICMP".into(),
        6 => "TCP".into(),
        17 => "UDP".into(),
        58 => "ICMPv6".into(),
        132 => "SCTP".into(),
        other => other.to_string(),
    }
}

impl Counters {
    /// Adds what the table has counted since the last call.
    pub fn read(&mut self, nftables: &mut Nftables, into: &mut Denials) -> io::Result<()> {
        for direction in Direction::BOTH {
            let rules = nftables.rules(&id(), Some(&chain(direction)))?;
            let total = rules.first().and_then(|rule| rule.packets()).unwrap_or(0);
            let (last_total, last_counts) = self.0.entry(direction).or_default();
            let packets = increase(std::mem::replace(last_total, total), total);
            // The sets are read until they are empty, or the count of an expired element would hide its return.
            if packets == 0 && last_counts.is_empty() || rules.is_empty() {
                last_counts.clear();
                continue;
            }
            let before = std::mem::take(last_counts);
            let sum = match direction {
                Direction::Ingress => &mut into.ingress_packets,
                Direction::Egress => &mut into.egress_packets,
            };
            *sum = sum.saturating_add(packets);
            for shape in shapes() {
                for (flow, count) in nftables.recorded_flows(&id(), &shape.set(direction))? {
                    let packets = increase(before.get(&flow).copied().unwrap_or(0), count);
                    into.recent.extend((packets > 0).then(|| Denial {
                        source: flow.source.to_string(),
                        destination: flow.destination.to_string(),
                        protocol: protocol_name(flow.protocol),
                        port: flow.port.into(),
                        egress: direction == Direction::Egress,
                        packets,
                        ..Denial::default()
                    }));
                    last_counts.insert(flow, count);
                }
            }
        }
        Ok(())
    }
}

/// A counter that has fallen was made anew.
fn increase(before: u64, now: u64) -> u64 {
    now.checked_sub(before).unwrap_or(now)
}
