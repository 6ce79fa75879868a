//! Sets in which the kernel counts packets by their addresses and port, and the reader of their increases. Flows and denials share them.
//!
//! A flood costs the agent nothing, because no packet reaches it. It reads the sets, and a full set takes no more.

use std::collections::HashMap;
use std::io;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use crate::Transport;
use crate::kernel::from_octets;
use crate::kernel::nftables::{Field, Key, Nftables, RecordedFlow, Set, SetKind, Step, TableId};

/// Two readings of one element's expiry differ by less.
const JITTER: Duration = Duration::from_secs(1);

/// One set for each family, for protocols with ports and for others.
pub struct FlowSets {
    pub prefix: String,
    /// The elements of each set.
    pub size: u32,
    /// An idle element expires after this time.
    pub timeout_ms: u64,
    /// The sets also keep the source that a packet had before NAT.
    pub has_original_source: bool,
}

/// The packets of one source to one port of one destination, between two readings.
#[derive(Clone, Debug)]
pub struct CountedFlow {
    pub source: IpAddr,
    /// The address that NAT gave the source.
    pub seen_as: Option<IpAddr>,
    pub destination: IpAddr,
    pub protocol: u8,
    /// 0 = the protocol has none.
    pub port: u16,
    pub packets: u64,
    /// The first packet came no earlier.
    pub first_at: Instant,
    pub last_at: Instant,
    /// The connections that were open.
    pub open: u64,
    /// A connection may have stayed in use so long after `last_at`.
    pub linger: Duration,
}

/// Remembers the elements of some [`FlowSets`], to tell their increases.
#[derive(Debug)]
pub struct FlowCounter {
    elements: HashMap<Vec<u8>, Element>,
    pub read_at: Instant,
    /// A set had no room at the last reading.
    pub is_full: bool,
}

#[derive(Debug)]
struct Element {
    packets: u64,
    expires_at: Instant,
}

#[derive(Clone, Copy)]
struct Shape {
    is_ipv6: bool,
    has_port: bool,
}

fn shapes() -> impl Iterator<Item = Shape> {
    let both = |is_ipv6| [true, false].map(|has_port| Shape { is_ipv6, has_port });
    [false, true].into_iter().flat_map(both)
}

impl FlowSets {
    pub fn sets(&self) -> Vec<Set> {
        let set = |shape @ Shape { is_ipv6, has_port }| Set {
            name: self.name(shape),
            key: if self.has_original_source {
                Key::TranslatedFlow { is_ipv6, has_port }
            } else {
                Key::Flow { is_ipv6, has_port }
            },
            kind: SetKind::RecentFor {
                timeout_ms: self.timeout_ms,
                size: self.size,
            },
            elements: Default::default(),
        };
        shapes().map(set).collect()
    }

    /// The steps of the rules that fill the sets. Exactly one rule matches each packet.
    pub fn rules(&self) -> Vec<Vec<Step>> {
        let transports = [Transport::Tcp, Transport::Udp, Transport::Sctp];
        let transports = transports.map(|transport| Field::Protocol.is(&[transport as u8]));
        let mut rules = Vec::new();
        for shape in shapes() {
            let family = Step::family(shape.is_ipv6);
            let record = self.record(
                shape,
                Field::OriginalSource {
                    is_ipv6: shape.is_ipv6,
                },
            );
            if shape.has_port {
                let rule = |is: &Step| vec![family.clone(), is.clone(), record.clone()];
                rules.extend(transports.iter().map(rule));
            } else {
                let others = transports.clone().map(|is| !is);
                rules.push([&[family][..], &others, &[record]].concat());
            }
        }
        rules
    }

    /// The steps that count a packet with ports but without a conntrack entry, for each family.
    pub fn untracked_rules(&self) -> [Vec<Step>; 2] {
        [false, true].map(|is_ipv6| {
            let shape = Shape {
                is_ipv6,
                has_port: true,
            };
            vec![
                Step::family(is_ipv6),
                self.record(shape, Field::Source { is_ipv6 }),
            ]
        })
    }

    fn name(&self, shape: Shape) -> String {
        let family = if shape.is_ipv6 { 6 } else { 4 };
        let ports = if shape.has_port { "_ports" } else { "" };
        format!("{}{family}{ports}", self.prefix)
    }

    fn record(&self, shape: Shape, original_source: Field) -> Step {
        let is_ipv6 = shape.is_ipv6;
        let mut fields = vec![
            Field::Source { is_ipv6 },
            Field::Destination { is_ipv6 },
            Field::Protocol,
        ];
        fields.extend(shape.has_port.then_some(Field::DestinationPort));
        fields.extend(self.has_original_source.then_some(original_source));
        Step::Record(fields, self.name(shape))
    }

    /// Splits a key into its flow and its source before NAT.
    fn decode(&self, shape: Shape, key: &[u8]) -> Option<(RecordedFlow, IpAddr)> {
        if !self.has_original_source {
            let flow = RecordedFlow::decode(key)?;
            let source = flow.source;
            return Some((flow, source));
        }
        let address_bytes = if shape.is_ipv6 { 16 } else { 4 };
        let (flow, source) = key.split_at(key.len().checked_sub(address_bytes)?);
        RecordedFlow::decode(flow).zip(from_octets(source))
    }
}

impl CountedFlow {
    /// "TCP", or the number of a rare protocol.
    pub fn protocol_name(&self) -> String {
        match self.protocol {
            1 => "ICMP".into(),
            6 => "TCP".into(),
            17 => "UDP".into(),
            58 => "ICMPv6".into(),
            132 => "SCTP".into(),
            other => other.to_string(),
        }
    }
}

impl Default for FlowCounter {
    fn default() -> Self {
        Self {
            elements: HashMap::new(),
            read_at: Instant::now(),
            is_full: false,
        }
    }
}

impl FlowCounter {
    /// Whether the sets had no element at the last reading.
    pub fn is_empty(&self) -> bool {
        self.elements.is_empty()
    }

    /// What the sets have counted since the last call.
    pub fn read(
        &mut self,
        nftables: &mut Nftables,
        table: &TableId,
        sets: &FlowSets,
    ) -> io::Result<Vec<CountedFlow>> {
        let begun = Instant::now();
        let timeout = Duration::from_millis(sets.timeout_ms);
        let mut flows = Vec::new();
        self.is_full = false;
        for shape in shapes() {
            let asked = Instant::now();
            let elements = nftables.counted_elements(table, &sets.name(shape))?;
            let now = Instant::now();
            self.is_full |= elements.len() >= sets.size as usize;
            for element in elements {
                let Some((flow, source)) = sets.decode(shape, &element.key) else {
                    continue;
                };
                // Each packet renews the time-out, so the expiry dates the last one.
                let expires_at = now + element.expires_in.min(timeout);
                let last_at = expires_at.checked_sub(timeout).unwrap_or(now);
                let current = Element {
                    packets: element.packets,
                    expires_at,
                };
                let packets = current.increase(self.elements.get(&element.key), now);
                self.elements.insert(element.key, current);
                flows.extend((packets > 0).then(|| CountedFlow {
                    source,
                    seen_as: Some(flow.source).filter(|seen| *seen != source),
                    destination: flow.destination,
                    protocol: flow.protocol,
                    port: flow.port,
                    packets,
                    first_at: if packets == 1 {
                        // The kernel may have listed the element as soon as it was asked.
                        last_at.checked_sub(now - asked).unwrap_or(last_at)
                    } else {
                        self.read_at.min(last_at)
                    },
                    last_at,
                    open: 0,
                    linger: Duration::ZERO,
                }));
            }
        }
        // A listing may skip an element while the set grows, so only its expiry removes it here.
        self.elements
            .retain(|_, element| element.expires_at + JITTER > begun);
        self.elements.shrink_to(2 * self.elements.len());
        self.read_at = begun;
        Ok(flows)
    }
}

impl Element {
    /// An element that has expired and come back counts from zero.
    fn increase(&self, before: Option<&Self>, now: Instant) -> u64 {
        let Some(before) = before else {
            return self.packets;
        };
        let has_come_back =
            before.expires_at <= now && self.expires_at > before.expires_at + JITTER;
        match self.packets.checked_sub(before.packets) {
            Some(0) if has_come_back => self.packets,
            increase => increase.unwrap_or(self.packets),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: a call counts although its element has expired between two readings, and come back with the same count. An idle
    /// element does not count again (control).
    #[test]
    fn an_element_may_come_back() {
        let start = Instant::now();
        let element = |packets, seconds| Element {
            packets,
            expires_at: start + Duration::from_secs(seconds),
        };
        let now = start + Duration::from_secs(5);
        let increase = |current: Element, before| current.increase(Some(&before), now);
        assert_eq!(increase(element(1, 49), element(1, 2)), 1);
        assert_eq!(increase(element(2, 49), element(7, 2)), 2);
        assert_eq!(increase(element(9, 49), element(7, 40)), 2);
        assert_eq!(increase(element(7, 40), element(7, 40)), 0);
    }
}
