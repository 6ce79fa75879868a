//! Models the values that nftables expressions load into registers, and turns comparisons with them
//! into conditions. The numeric constants come from `linux/netfilter/nf_tables.h`. This module does
//! no I/O.
//!
//! A register's content is represented as a `u128` whose most significant bytes are the loaded
//! bytes.

use super::Lookups;
use super::model::{Field, LOCAL, STATES, Step, UNICAST};
use super::values::{Values, padded};

#[derive(Clone, Debug)]
pub struct Loaded {
    pub content: Content,
    pub bytes: usize,
}

#[derive(Clone, Debug)]
pub enum Content {
    /// The register holds the first `bits` bits of a packet field.
    Prefix {
        field: Field,
        field_bits: u32,
        bits: u32,
    },
    /// The register holds one of a few known values. Each entry pairs a value of the packet field
    /// with what the register then holds. If no field is given, the register may hold any of the
    /// listed values.
    OneOf(Option<Field>, Vec<(u8, u128)>),
    LinkIndex(Field),
    /// The register holds the packet's mark, possibly after bitwise operations. The number is what
    /// the register holds if the packet has no mark.
    Mark(u128),
    /// The register holds the connection's mark, possibly after bitwise operations. The number is
    /// what the register holds if the connection has no mark.
    ConnectionMark(u128),
    PerFlow,
}

impl Loaded {
    pub fn constant(bytes: &[u8]) -> Self {
        Self {
            content: Content::OneOf(None, vec![(0, padded(bytes, 0))]),
            bytes: bytes.len(),
        }
    }

    fn word(content: Content) -> Self {
        Self { content, bytes: 4 }
    }

    fn prefix(field: Field, field_bytes: u32, bytes: u32) -> Option<Self> {
        (1..=field_bytes).contains(&bytes).then(|| Self {
            content: Content::Prefix {
                field,
                field_bits: 8 * field_bytes,
                bits: 8 * bytes,
            },
            bytes: bytes as usize,
        })
    }

    fn one_of<const N: usize>(
        field: Option<Field>,
        values: impl IntoIterator<Item = u8>,
        encode: fn(u8) -> [u8; N],
    ) -> Self {
        let rows = values
            .into_iter()
            .map(|value| (value, padded(&encode(value), 0)));
        Self {
            content: Content::OneOf(field, rows.collect()),
            bytes: N,
        }
    }

    /// Models a load from a packet header. `base` is 1 for the IP header and 2 for the transport
    /// header.
    pub fn payload(base: u32, offset: u32, bytes: u32, is_ipv6: bool) -> Option<Self> {
        match (base, offset, is_ipv6) {
            (1, 9, false) | (1, 6, true) => Self::prefix(Field::Protocol, 1, bytes),
            (1, 12, false) => Self::prefix(Field::Source, 4, bytes),
            (1, 16, false) => Self::prefix(Field::Destination, 4, bytes),
            (1, 8, true) => Self::prefix(Field::Source, 16, bytes),
            (1, 24, true) => Self::prefix(Field::Destination, 16, bytes),
            // The IPv4 flags and fragment offset. Fast-path packets are never fragments, so only
            // the "don't fragment" flag can be set.
            (1, 6, false) if bytes == 2 => Some(Self::one_of(None, [0, 0x40], |flags| [flags, 0])),
            (2, 0, _) => Self::prefix(Field::SourcePort, 2, bytes),
            (2, 2, _) => Self::prefix(Field::DestinationPort, 2, bytes),
            (2, 13, _) if bytes == 1 => {
                Some(Self::one_of(Some(Field::TcpFlags), 0..=u8::MAX, |flags| {
                    [flags]
                }))
            }
            _ => None,
        }
    }

    pub fn meta(key: u32, is_ipv6: bool) -> Option<Self> {
        match key {
            // Key 1 is `meta protocol`, the packet's EtherType.
            1 => Some(Self::constant(if is_ipv6 {
                &[0x86, 0xdd]
            } else {
                &[8, 0]
            })),
            3 => Some(Self::word(Content::Mark(0))),
            4 => Some(Self::word(Content::LinkIndex(Field::InLink))),
            5 => Some(Self::word(Content::LinkIndex(Field::OutLink))),
            6 => Self::prefix(Field::InLink, 16, 16),
            7 => Self::prefix(Field::OutLink, 16, 16),
            // These keys are the types and groups of the input and output interfaces.
            8 | 9 | 21 | 22 => Some(Self::word(Content::PerFlow)),
            // Key 15 is `meta nfproto`, the packet's IP family.
            15 => Some(Self::constant(if is_ipv6 { &[10] } else { &[2] })),
            16 => Self::prefix(Field::Protocol, 1, 1),
            // Key 19 is `meta pkttype`, which is always `host` for fast-path packets.
            19 => Some(Self::constant(&[0])),
            _ => None,
        }
    }

    pub fn conntrack(key: u32, is_original: bool, is_ipv6: bool) -> Option<Self> {
        let address_bytes = if is_ipv6 { 16 } else { 4 };
        match key {
            // `NFT_CT_DST`, or its IPv4 or IPv6 variant: the connection's original destination
            // address.
            9 | 20 | 22 if is_original && (key == 9 || is_ipv6 == (key == 22)) => {
                Self::prefix(Field::OriginalDestination, address_bytes, address_bytes)
            }
            12 if is_original => Self::prefix(Field::OriginalPort, 2, 2),
            0 => Some(Self::one_of(Some(Field::State), STATES, |state| {
                u32::from(state).to_ne_bytes()
            })),
            // Key 2 is the connection's status. It can have any combination of the bits "seen
            // reply", "assured", "confirmed" and "NAT done". The bits for a translated connection
            // are left out, because a fast-path connection is never translated.
            2 => Some(Self::one_of(None, 0..32, |bits| {
                ((u32::from(bits & 7) << 1) | (u32::from(bits >> 3) << 7)).to_ne_bytes()
            })),
            3 => Some(Self::word(Content::ConnectionMark(0))),
            // These keys are the connection's direction, protocols, ports and addresses, which are
            // constant for each direction of a flow.
            1 | 7 | 10..=12 | 19 | 20 => Some(Self::word(Content::PerFlow)),
            21 | 22 => Some(Self {
                content: Content::PerFlow,
                bytes: 16,
            }),
            _ => None,
        }
    }

    pub fn fib(result: u32, flags: u32) -> Option<Self> {
        const SOURCE: u32 = 1;
        const DESTINATION: u32 = 2;
        const MARK: u32 = 4;
        const SOURCE_BY_INPUT: u32 = SOURCE | 8;
        const PRESENT: u32 = 32;
        let kind = |field| {
            Self::one_of(Some(field), [UNICAST, LOCAL], |kind| {
                u32::from(kind).to_ne_bytes()
            })
        };
        match (result, flags & !(MARK | PRESENT)) {
            // This is a reverse-path check. It always succeeds, because a fast-path packet arrives
            // on the interface through which its reply leaves.
            (1, SOURCE | SOURCE_BY_INPUT) if flags & PRESENT != 0 => Some(Self::constant(&[1])),
            (1, SOURCE_BY_INPUT) => Some(Self::word(Content::LinkIndex(Field::InLink))),
            (3, SOURCE) => Some(kind(Field::SourceType)),
            (3, DESTINATION) => Some(kind(Field::DestinationType)),
            (1 | 3, _) => Some(Self::word(Content::PerFlow)),
            _ => None,
        }
    }

    /// Returns the packet field that the register holds, or `None` if it holds anything other than
    /// a field or a prefix of one.
    pub fn field(&self) -> Option<Field> {
        match self.content {
            Content::Prefix { field, .. } => Some(field),
            _ => None,
        }
    }

    pub fn masked(mut self, mask: u128, xor: u128) -> Self {
        match &mut self.content {
            Content::Prefix { bits, .. }
                if xor == 0 && mask.leading_ones() == mask.count_ones() =>
            {
                *bits = mask.count_ones().min(*bits)
            }
            Content::OneOf(_, rows) => rows
                .iter_mut()
                .for_each(|(_, content)| *content = (*content & mask) ^ xor),
            Content::Mark(content) | Content::ConnectionMark(content) => {
                *content = (*content & mask) ^ xor
            }
            _ => self.content = Content::PerFlow,
        }
        self
    }

    /// Returns true if the register is certain to be 0. This assumes that neither the packet nor
    /// its connection has a mark.
    pub fn is_zero(&self) -> bool {
        match &self.content {
            Content::Mark(content) | Content::ConnectionMark(content) => *content == 0,
            Content::OneOf(_, rows) => rows.iter().all(|(_, content)| *content == 0),
            _ => false,
        }
    }

    /// Converts the test "the register holds one of the values in `wanted`" into a condition on the
    /// packet.
    pub fn is_in(&self, wanted: &Values, lookups: &mut dyn Lookups) -> Step {
        match &self.content {
            Content::Prefix {
                field,
                field_bits,
                bits,
            } => {
                let rest = u128::MAX.checked_shr(*bits).unwrap_or(0);
                let shift = 128 - field_bits;
                let ranges = wanted.ranges().filter_map(|range| {
                    let first = range.start().checked_add(rest)? & !rest;
                    Some(first >> shift..=(range.end() | rest) >> shift)
                });
                Step::Is(*field, ranges.collect())
            }
            Content::OneOf(field, rows) => {
                let matching = Vec::from_iter(
                    rows.iter()
                        .filter(|(_, content)| wanted.contains(*content))
                        .map(|(value, _)| *value),
                );
                match field {
                    Some(field) => Step::Is(*field, Values::of(matching)),
                    None if matching.is_empty() => Step::Constant(false),
                    None if matching.len() == rows.len() => Step::Constant(true),
                    None => Step::PerPacket,
                }
            }
            Content::LinkIndex(field) if wanted.count() >> 96 <= 256 => {
                let indexes = wanted
                    .ranges()
                    .flat_map(|range| range.start() >> 96..=range.end() >> 96);
                let names =
                    indexes.filter_map(|index| lookups.link_name(u32::from_be(index as u32)));
                Step::Is(*field, Values::of_links(names))
            }
            Content::Mark(content) => Step::Mark(wanted.contains(*content)),
            // The connection's mark counts as unknown, because a NAT chain may have set it.
            Content::LinkIndex(_) | Content::ConnectionMark(_) | Content::PerFlow => Step::PerFlow,
        }
    }
}
