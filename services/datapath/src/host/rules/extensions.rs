//! Converts iptables matches and targets into the common rule model. This module does no I/O.
//!
//! A match or target is identified by its name. iptables-nft stores its options as one of the C
//! structs in `linux/netfilter/xt_*.h`, which this module decodes.

use super::Lookups;
use super::model::{Effect, Field, LOCAL, Rule, STATES, Step, UNICAST, Verdict};
use super::values::{Values, padded};
use crate::kernel::nftables::IpSet;

/// Returns a safe approximation of the iptables match `name` that holds whatever its options are.
/// Use it when the options cannot be interpreted.
pub fn approximate_match(name: &str) -> Step {
    match name {
        "comment" | "nfacct" => Step::Constant(true),
        // These matches test IPv6 extension headers. They never match a fast-path packet, because
        // packets with such headers go through the network stack.
        "rt" | "frag" | "hbh" | "dst" => Step::Constant(false),
        "addrtype" | "connmark" | "conntrack" | "devgroup" | "iprange" | "ipvs" | "mac"
        | "multiport" | "physdev" | "policy" | "set" => Step::PerFlow,
        _ => Step::PerPacket,
    }
}

/// Returns the side effect that the iptables match `name` has in addition to matching packets, if
/// any.
pub fn side_effect(name: &str) -> Option<Step> {
    match name {
        "connlimit" | "connlabel" => Some(Step::Effect(Effect::Track)),
        "recent" => Some(Step::unknown(name)),
        _ => None,
    }
}

pub fn approximate_target(name: &str) -> Step {
    match name {
        "REJECT" => Step::Verdict(Verdict::Drop),
        "LOG" | "NFLOG" => Step::Effect(Effect::Log),
        "MARK" => Step::Effect(Effect::Mark),
        "CONNMARK" | "CT" | "NOTRACK" | "SYNPROXY" => Step::Effect(Effect::Track),
        _ => Step::unknown(name),
    }
}

pub fn state(mask: u16) -> Step {
    Step::Is(
        Field::State,
        Values::of(
            STATES
                .into_iter()
                .filter(|state| mask & u16::from(*state) != 0),
        ),
    )
}

pub fn address_type(field: Field, mask: u16) -> Step {
    Step::Is(
        field,
        Values::of(
            [UNICAST, LOCAL]
                .into_iter()
                .filter(|kind| mask & (1 << kind) != 0),
        ),
    )
}

pub fn tcp_flags(mask: u8, set: u8) -> Step {
    Step::Is(
        Field::TcpFlags,
        Values::of((0..=u8::MAX).filter(|flags| flags & mask == set)),
    )
}

pub fn in_ip_set(set: IpSet, is_source: bool, is_inverted: bool) -> Rule {
    let field = if is_source {
        Field::Source
    } else {
        Field::Destination
    };
    let step = Step::Is(field, Values::of_networks(set.networks));
    if set.is_exact {
        vec![step.inverted_if(is_inverted)]
    } else if is_inverted {
        vec![Step::PerFlow]
    } else {
        vec![step, Step::PerFlow]
    }
}

pub struct Extension<'a> {
    pub name: &'a str,
    pub revision: u32,
    pub options: &'a [u8],
    pub is_ipv6: bool,
}

impl Extension<'_> {
    pub fn as_match(&self, lookups: &mut dyn Lookups) -> Rule {
        let mut steps = Vec::from_iter(side_effect(self.name));
        steps.extend(self.tested_destination().map(Step::opaque_test));
        steps.extend(
            self.conditions(lookups)
                .unwrap_or_else(|| vec![approximate_match(self.name)]),
        );
        steps
    }

    pub fn as_target(&self) -> Step {
        // A target that clears the packet's mark, or copies it from the connection, changes nothing
        // for fast-path packets. Their mark is 0 both before and after.
        let is_idle = match (self.name, self.revision) {
            ("MARK", 2) => self.u32_at(0) == Some(0),
            ("CONNMARK", 1) => self.byte(12) == Some(2),
            ("CONNMARK", 2) => self.byte(14) == Some(2),
            _ => false,
        };
        if is_idle {
            Step::Constant(true)
        } else {
            approximate_target(self.name)
        }
    }

    fn conditions(&self, lookups: &mut dyn Lookups) -> Option<Rule> {
        Some(match (self.name, self.revision) {
            ("udp", 0) => self.ports(self.byte(8)?)?,
            ("tcp", 0) => {
                let mut steps = self.ports(self.byte(11)?)?;
                steps.push(
                    tcp_flags(self.byte(9)?, self.byte(10)?).inverted_if(self.byte(11)? & 4 != 0),
                );
                steps.extend((self.byte(8)? != 0).then_some(Step::PerPacket));
                steps
            }
            ("icmp" | "icmp6", 0) => {
                let kind = u128::from(self.byte(0).filter(|kind| *kind != u8::MAX)?) << 8;
                let codes = Values::range(
                    kind + u128::from(self.byte(1)?)..=kind + u128::from(self.byte(2)?),
                );
                vec![Step::Is(Field::SourcePort, codes).inverted_if(self.byte(3)? != 0)]
            }
            ("multiport", 1) => vec![self.multiport()?],
            ("state", 0) => vec![state(self.u32_at(0)? as u16)],
            ("conntrack", 2 | 3) => self.conntrack()?,
            ("addrtype", 1) => {
                let inverted = self.u32_at(4).filter(|flags| *flags < 4)?;
                let sides = [
                    (Field::SourceType, self.u16_at(0)?, 1),
                    (Field::DestinationType, self.u16_at(2)?, 2),
                ]
                .into_iter()
                .filter(|(_, mask, _)| *mask != 0);
                sides
                    .map(|(field, mask, bit)| {
                        address_type(field, mask).inverted_if(inverted & bit != 0)
                    })
                    .collect()
            }
            ("mark", 1) => vec![Step::Mark(self.u32_at(0)? == 0).inverted_if(self.byte(8)? != 0)],
            ("pkttype", 0) => {
                vec![Step::Constant(self.u32_at(0)? == 0).inverted_if(self.u32_at(4)? != 0)]
            }
            ("rpfilter", 0) => vec![Step::Constant(self.byte(0)? & 8 == 0)],
            // The option `--physdev-is-bridged`, which never matches a routed packet.
            ("physdev", 0) if self.byte(65)? & !self.byte(64)? & 4 != 0 => {
                vec![Step::Constant(false)]
            }
            // Interpret the match only if all bytes after the first four are zero. Those bytes hold
            // options for the ipset's counters.
            ("set", 1..=4) if self.options.iter().skip(4).all(|byte| *byte == 0) => {
                let flags = self.byte(3)?;
                let name = lookups.ip_set_name(self.u16_at(0)?)?;
                in_ip_set(lookups.ip_set(&name)?, flags & 2 != 0, flags & 1 != 0)
            }
            _ => return None,
        })
    }

    /// Returns the destination field (address or port) that this match tests, if any. This covers
    /// matches whose exact condition we may be unable to interpret.
    fn tested_destination(&self) -> Option<Field> {
        match self.name {
            // `XT_MULTIPORT_EITHER`: the match tests both the source and the destination port.
            "multiport" if self.byte(0)? == 2 => Some(Field::DestinationPort),
            // `IPRANGE_DST`: the match tests the destination address.
            "iprange" if self.byte(64)? & 2 != 0 => Some(Field::Destination),
            // In `struct xt_set_info`, byte 2 is the number of dimensions. Byte 3 has one bit per
            // dimension, starting at bit 1. A set bit means that the dimension uses the packet's
            // source, and a clear bit means its destination.
            "set" if (self.byte(3)? >> 1).trailing_ones() < self.byte(2)?.into() => {
                Some(Field::Destination)
            }
            _ => None,
        }
    }

    /// Decodes the options of the `conntrack` match, which are a `struct xt_conntrack_mtinfo3`.
    fn conntrack(&self) -> Option<Rule> {
        const STATE: u16 = 1;
        const STATE_ALIAS: u16 = 1 << 13;
        const ORIGINAL_DESTINATION: u16 = 1 << 3;
        const ORIGINAL_PORT: u16 = 1 << 9;
        let flags = self.u16_at(146)?;
        let inverted = self.u16_at(148)?;
        let mut steps = Vec::new();
        let mut add = |flag: u16, step: Step| {
            steps.extend((flags & flag != 0).then(|| step.inverted_if(inverted & flag != 0)));
        };
        add(STATE, state(self.u16_at(150)?));
        let address = padded(self.options.get(32..48)?, 0);
        let mask = padded(self.options.get(48..64)?, 0);
        let shift = if self.is_ipv6 { 0 } else { 96 };
        let addresses = Values::range((address & mask) >> shift..=(address | !mask) >> shift);
        add(
            ORIGINAL_DESTINATION,
            Step::Is(Field::OriginalDestination, addresses),
        );
        let ports =
            Values::range(self.u16_at(140)?.into()..=self.u16_at(156).unwrap_or(u16::MAX).into());
        add(ORIGINAL_PORT, Step::Is(Field::OriginalPort, ports));
        steps.extend((flags & !(STATE | STATE_ALIAS) != 0).then_some(Step::PerFlow));
        Some(steps)
    }

    fn ports(&self, inverted: u8) -> Option<Rule> {
        let range = |at| {
            Some(Values::range(
                self.u16_at(at)?.into()..=self.u16_at(at + 2)?.into(),
            ))
        };
        Some(vec![
            Step::Is(Field::SourcePort, range(0)?).inverted_if(inverted & 1 != 0),
            Step::Is(Field::DestinationPort, range(4)?).inverted_if(inverted & 2 != 0),
        ])
    }

    fn multiport(&self) -> Option<Step> {
        let field = *[Field::SourcePort, Field::DestinationPort].get(usize::from(self.byte(0)?))?;
        let mut ranges = Vec::new();
        let mut places = 0..usize::from(self.byte(1)?);
        while let Some(first) = places.next() {
            let last = if self.byte(32 + first)? == 0 {
                first
            } else {
                places.next()?
            };
            ranges.push(self.u16_at(2 + 2 * first)?.into()..=self.u16_at(2 + 2 * last)?.into());
        }
        Some(Step::Is(field, Values::from_iter(ranges)).inverted_if(self.byte(47)? != 0))
    }

    fn byte(&self, at: usize) -> Option<u8> {
        self.options.get(at).copied()
    }

    fn u16_at(&self, at: usize) -> Option<u16> {
        Some(u16::from_ne_bytes(*self.options.get(at..)?.first_chunk()?))
    }

    fn u32_at(&self, at: usize) -> Option<u32> {
        Some(u32::from_ne_bytes(*self.options.get(at..)?.first_chunk()?))
    }
}
