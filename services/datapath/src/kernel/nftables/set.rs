//! Represents nftables sets and their elements as values, and encodes them for the kernel. This
//! module does no I/O.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;

use super::expression::{data, goto, jump};
use crate::kernel::netlink::Attributes;
use crate::kernel::octets;

/// The kernel's flags for an nftables set.
const INTERVALS: u32 = 0x04;
const MAP: u32 = 0x08;
const TIMEOUTS: u32 = 0x10;
const FILLED_BY_RULES: u32 = 0x20;
const VERDICT_TYPE: u32 = 0xffff_ff00;
/// The maximum number of elements in a set of kind [`SetKind::Recent`].
pub const RECENT_MAX: u32 = 512;
/// The element timeout in a set of kind [`SetKind::Recent`]. It is long enough for the agent to
/// read the set several times before an element expires.
pub const RECENT_FOR_MS: u64 = 10_000;

/// The data types of a key's fields. Each is a pair of the type number that `nft` needs to list the
/// set, and the field's padded length in bytes.
const FAMILY: (u32, u32) = (2, 1);
const IPV4: (u32, u32) = (7, 4);
const IPV6: (u32, u32) = (8, 16);
const MAC: (u32, u32) = (9, 8);
const PROTOCOL: (u32, u32) = (12, 4);
const PORT: (u32, u32) = (13, 4);
/// The nftables data type `mark`, which we use for plain numbers. `nft` lists it as a 32-bit number
/// in host byte order.
const NUMBER: (u32, u32) = (19, 4);
const LINK: (u32, u32) = (41, 16);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Set {
    pub name: String,
    pub key: Key,
    pub kind: SetKind,
    /// The set's elements. They are reference-counted, so that a large unchanged set is cheap to
    /// clone and to compare.
    pub elements: Arc<BTreeSet<Element>>,
}

/// The type of a set's key. In a key with several fields, each field is padded to a multiple of
/// four bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Key {
    Address {
        is_ipv6: bool,
    },
    AddressAndMac {
        is_ipv6: bool,
    },
    AddressAndPort {
        is_ipv6: bool,
    },
    /// Source address, destination address, source port and destination port.
    Connection {
        is_ipv6: bool,
    },
    /// A port, or any other 2-byte number. It is not padded, because it is the key's only field.
    Port,
    /// An IP family (IPv4 or IPv6). It is not padded, because it is the key's only field.
    Family,
    Link,
    LinkAndAddress {
        is_ipv6: bool,
    },
    /// Source address, destination address, protocol and, if `has_port` is true, destination port.
    Flow {
        is_ipv6: bool,
        has_port: bool,
    },
    /// The fields of `Flow`, followed by the source address before NAT.
    TranslatedFlow {
        is_ipv6: bool,
        has_port: bool,
    },
    /// The fields of `Flow` including the port, followed by an interface name.
    FlowAndLink {
        is_ipv6: bool,
    },
    /// Source address and destination address.
    AddressPair {
        is_ipv6: bool,
    },
    /// A key that identifies a Service port. Its fields are, in order:
    /// - the destination address, only if `has_address` is true,
    /// - the protocol,
    /// - the destination port, and
    /// - a 32-bit number that selects a backend, only if `has_slot` is true.
    Frontend {
        is_ipv6: bool,
        has_address: bool,
        has_slot: bool,
    },
    /// Two 32-bit numbers.
    NumberPair,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SetKind {
    Plain,
    /// A set in which each element is added with its own timeout.
    Expiring,
    /// An interval set, in which each element is the start or the end of a range.
    Ranges,
    /// A verdict map, in which each element jumps to a chain.
    Jumps,
    /// A small set that nftables rules fill at run time, with a packet counter for each element. An
    /// element expires when it has matched no packet for a while.
    Recent,
    /// Like `Recent`, but with a custom timeout and capacity.
    RecentFor {
        timeout_ms: u64,
        size: u32,
    },
    /// A verdict map that can have very many elements. To save memory, the [`Set`] does not store
    /// them. A [`super::Fill`] callback writes them instead. The same is true for `Large` and
    /// `Destinations`.
    LargeVerdicts,
    /// A set that can have very many elements. A [`super::Fill`] callback writes them.
    Large,
    /// A map whose values are addresses with ports. It can have very many elements, so a
    /// [`super::Fill`] callback writes them.
    Destinations {
        is_ipv6: bool,
    },
    /// Like `Destinations`, but nftables rules add the elements, each with its own timeout.
    RecentDestinations {
        is_ipv6: bool,
        size: u32,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Element {
    key: Vec<u8>,
    /// True if this element ends a range. Its key is then the first value after the range.
    ends_range: bool,
    value: Option<Box<Value>>,
}

/// The value of an element in a map.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Value {
    Jump(Box<str>),
    Goto(Box<str>),
    Data(Vec<u8>),
}

pub fn link_key(name: &str) -> Vec<u8> {
    let mut key = name.as_bytes().to_vec();
    key.resize(16, 0);
    key
}

impl From<Vec<u8>> for Element {
    fn from(key: Vec<u8>) -> Self {
        Self {
            key,
            ends_range: false,
            value: None,
        }
    }
}

impl Element {
    pub fn range_end(key: Vec<u8>) -> Self {
        Self {
            ends_range: true,
            ..key.into()
        }
    }

    pub fn jump(key: Vec<u8>, chain: &str) -> Self {
        Self::with_value(key, Value::Jump(chain.into()))
    }

    /// Creates an element that jumps to `chain`, and does not return to the current chain.
    pub fn goto(key: Vec<u8>, chain: &str) -> Self {
        Self::with_value(key, Value::Goto(chain.into()))
    }

    /// Creates an element of a map whose values are data, such as addresses.
    pub fn with_data(key: Vec<u8>, data: Vec<u8>) -> Self {
        Self::with_value(key, Value::Data(data))
    }

    fn with_value(key: Vec<u8>, value: Value) -> Self {
        Self {
            value: Some(Box::new(value)),
            ..key.into()
        }
    }

    /// Encodes only the element's key, which is enough to delete it.
    pub(super) fn encode_key(&self) -> Attributes {
        let key = Attributes::new().nested(1, data(&self.key));
        if self.ends_range {
            key.number(3, 1)
        } else {
            key
        }
    }

    pub(super) fn encode(&self, timeout_ms: Option<u64>) -> Attributes {
        let mut element = self.encode_key();
        if let Some(value) = self.value.as_deref() {
            let encoded = match value {
                Value::Jump(chain) => jump(chain),
                Value::Goto(chain) => goto(chain),
                Value::Data(bytes) => data(bytes),
            };
            element = element.nested(2, encoded);
        }
        match timeout_ms {
            Some(timeout_ms) => element.bytes(4, &timeout_ms.to_be_bytes()),
            None => element,
        }
    }
}

impl Key {
    fn parts(self) -> Vec<(u32, u32)> {
        let address = |is_ipv6| if is_ipv6 { IPV6 } else { IPV4 };
        match self {
            Self::Address { is_ipv6 } => vec![address(is_ipv6)],
            Self::AddressAndMac { is_ipv6 } => vec![address(is_ipv6), MAC],
            Self::AddressAndPort { is_ipv6 } => vec![address(is_ipv6), PORT],
            Self::Connection { is_ipv6 } => vec![address(is_ipv6), address(is_ipv6), PORT, PORT],
            Self::Port => vec![(PORT.0, 2)],
            Self::Family => vec![FAMILY],
            Self::Link => vec![LINK],
            Self::LinkAndAddress { is_ipv6 } => vec![LINK, address(is_ipv6)],
            Self::FlowAndLink { is_ipv6 } => {
                vec![address(is_ipv6), address(is_ipv6), PROTOCOL, PORT, LINK]
            }
            Self::TranslatedFlow { is_ipv6, has_port } => [
                Self::Flow { is_ipv6, has_port }.parts(),
                vec![address(is_ipv6)],
            ]
            .concat(),
            Self::Flow { is_ipv6, has_port } => {
                let always = [address(is_ipv6), address(is_ipv6), PROTOCOL];
                always.into_iter().chain(has_port.then_some(PORT)).collect()
            }
            Self::AddressPair { is_ipv6 } => vec![address(is_ipv6); 2],
            Self::Frontend {
                is_ipv6,
                has_address,
                has_slot,
            } => {
                let parts = has_address.then_some(address(is_ipv6)).into_iter();
                let parts = parts.chain([PROTOCOL, PORT]);
                parts.chain(has_slot.then_some(NUMBER)).collect()
            }
            Self::NumberPair => vec![NUMBER; 2],
        }
    }

    /// Returns the number that identifies this key's data type to `nft`. It is the concatenation of
    /// the fields' type numbers, with 6 bits for each field.
    fn type_number(self) -> u32 {
        let parts = self.parts().into_iter();
        parts.fold(0, |all, (number, _)| all << 6 | number)
    }

    fn bytes(self) -> u32 {
        self.parts().iter().map(|(_, bytes)| bytes).sum()
    }
}

impl Set {
    /// Builds a plain set from those `addresses` that have the given IP family.
    pub fn of_addresses<'a>(
        name: &str,
        is_ipv6: bool,
        addresses: impl IntoIterator<Item = &'a IpAddr>,
    ) -> Self {
        let same = addresses
            .into_iter()
            .filter(|address| address.is_ipv6() == is_ipv6);
        Self {
            name: name.to_owned(),
            key: Key::Address { is_ipv6 },
            kind: SetKind::Plain,
            elements: Arc::new(same.map(|address| octets(*address).into()).collect()),
        }
    }

    /// Builds an interval set from those `networks` that have the given IP family.
    pub fn of_networks(name: &str, is_ipv6: bool, networks: &[IpNet]) -> Self {
        let same = networks
            .iter()
            .filter(|network| network.addr().is_ipv6() == is_ipv6);
        let mut elements = BTreeSet::new();
        for block in IpNet::aggregate(&same.copied().collect()) {
            let first = octets(block.network());
            // If this network starts exactly where the previous range ended, extend that range
            // instead of starting a new one.
            if !elements.remove(&Element::range_end(first.clone())) {
                elements.insert(Element::from(first));
            }
            elements.extend(successor(octets(block.broadcast())).map(Element::range_end));
        }
        Self {
            name: name.to_owned(),
            key: Key::Address { is_ipv6 },
            kind: SetKind::Ranges,
            elements: Arc::new(elements),
        }
    }

    /// Encodes the set's definition, without its elements.
    pub(super) fn encode(&self) -> Attributes {
        let mut set = Attributes::new()
            .text(2, &self.name)
            .number(4, self.key.type_number())
            .number(5, self.key.bytes());
        if self.key == Key::Link {
            // Add user data that tells `nft` that the key is in host byte order. Without it, `nft`
            // lists the interface names as empty.
            set = set.bytes(13, &[&[0, 4][..], &1u32.to_ne_bytes()].concat());
        }
        match self.kind {
            SetKind::Plain | SetKind::Large => set,
            SetKind::Expiring => set.number(3, TIMEOUTS),
            SetKind::Ranges => set.number(3, INTERVALS),
            SetKind::Jumps | SetKind::LargeVerdicts => set.number(3, MAP).number(6, VERDICT_TYPE),
            SetKind::Recent => recent(set, RECENT_FOR_MS, RECENT_MAX),
            SetKind::RecentFor { timeout_ms, size } => recent(set, timeout_ms, size),
            SetKind::Destinations { is_ipv6 } => destinations(set, is_ipv6).number(3, MAP),
            SetKind::RecentDestinations { is_ipv6, size } => destinations(set, is_ipv6)
                .number(3, MAP | TIMEOUTS | FILLED_BY_RULES)
                .nested(9, Attributes::new().number(1, size)),
        }
    }
}

/// Returns the address after `address`, for use as the end of a range. Returns `None` if `address`
/// is the highest one. The range then needs no end element, because it extends to the highest
/// address by default.
fn successor(mut address: Vec<u8>) -> Option<Vec<u8>> {
    let at = address.iter().rposition(|byte| *byte != u8::MAX)?;
    address[at] += 1;
    address[at + 1..].fill(0);
    Some(address)
}

fn destinations(set: Attributes, is_ipv6: bool) -> Attributes {
    let value = Key::AddressAndPort { is_ipv6 };
    set.number(6, value.type_number()).number(7, value.bytes())
}

fn recent(set: Attributes, timeout_ms: u64, size: u32) -> Attributes {
    set.number(3, TIMEOUTS | FILLED_BY_RULES)
        .nested(9, Attributes::new().number(1, size))
        .bytes(11, &timeout_ms.to_be_bytes())
}
