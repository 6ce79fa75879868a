//! Defines nftables sets in which the kernel counts packets by address and port, and a reader that
//! reports how much the counters have grown. Both flow records and NetworkPolicy denials use these
//! sets.
//!
//! A packet flood puts no load on the agent, because no packet is sent to it. The agent only reads
//! the sets, and a full set accepts no new elements.

use std::collections::HashMap;
use std::io;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use crate::Transport;
use crate::kernel::from_octets;
use crate::kernel::nftables::{Field, Key, Nftables, RecordedFlow, Set, SetKind, Step, TableId};

/// The margin of error when comparing expiry times. If a set element's expiry time is read twice,
/// the two results differ by less than this.
const JITTER: Duration = Duration::from_secs(1);

/// Describes a group of four nftables sets that count packets. IPv4 and IPv6 each have one set for
/// protocols with ports and one for all other protocols.
pub struct FlowSets {
    pub prefix: String,
    /// The maximum number of elements in each set.
    pub size: u32,
    /// The time after which the kernel removes a set element that has matched no packet.
    pub timeout_ms: u64,
    /// True if the sets' keys also include the source address that a packet had before NAT.
    pub has_original_source: bool,
}

/// A count of the packets that one source sent to one destination address and port. It covers the
/// time between two readings of the counters.
#[derive(Clone, Debug)]
pub struct CountedFlow {
    pub source: IpAddr,
    /// The source address after NAT, or `None` if NAT did not change it.
    pub seen_as: Option<IpAddr>,
    pub destination: IpAddr,
    pub protocol: u8,
    /// The destination port, or 0 if the protocol has no ports.
    pub port: u16,
    pub packets: u64,
    /// The earliest time at which the first of these packets can have arrived.
    pub first_at: Instant,
    pub last_at: Instant,
    /// The number of this flow's connections that were open.
    pub open: u64,
    /// How long after `last_at` one of the flow's connections may still have been in use.
    pub linger: Duration,
}

/// Reads the packet counters in a group of nftables sets ([`FlowSets`]). It stores the previous
/// reading, so that it can report how much each counter has grown.
#[derive(Debug)]
pub struct FlowCounter {
    elements: HashMap<Vec<u8>, Element>,
    pub read_at: Instant,
    /// True if at least one of the nftables sets was full at the last reading.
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

    /// Returns the nftables rules that count packets in these sets. Each rule is a list of steps,
    /// and every packet matches exactly one rule.
    pub fn rules(&self) -> Vec<Vec<Step>> {
        let transports = [Transport::Tcp, Transport::Udp, Transport::Sctp]
            .map(|transport| Field::Protocol.is(&[transport as u8]));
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

    /// Returns two nftables rules, for IPv4 and IPv6, that count packets without a conntrack entry.
    /// The rules are only for protocols that have ports.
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

    /// Decodes a set element's key into the flow and the source address that the flow had before
    /// NAT.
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
    /// Returns the name of the IP protocol, such as "TCP". For an uncommon protocol, returns its
    /// number.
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
    /// Returns true if the nftables sets had no elements at the last reading.
    pub fn is_empty(&self) -> bool {
        self.elements.is_empty()
    }

    /// Reads the nftables sets, and returns the flows whose packet counters have grown since the
    /// last call.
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
                // Every packet resets the element's timeout, so the expiry time minus the timeout
                // is the time of the last packet.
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
                        // The kernel may have read this element right at the start of the query, so
                        // subtract the query's duration to get the earliest possible time.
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
        // Forget an element only after it has expired. Its absence from a listing proves nothing,
        // because the kernel may skip elements if the set grows while it is being listed.
        self.elements
            .retain(|_, element| element.expires_at + JITTER > begun);
        self.elements.shrink_to(2 * self.elements.len());
        self.read_at = begun;
        Ok(flows)
    }
}

impl Element {
    /// Returns the number of packets counted since the reading `before`. If the element expired and
    /// was created again in between, its counter restarted at zero, so the whole count is returned.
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
