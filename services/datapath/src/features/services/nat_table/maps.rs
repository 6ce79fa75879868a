//! The names and key formats of the Service table's sets and maps. This module does no I/O.
//!
//! The number of maps is fixed, because the kernel's time to load a table grows quadratically with
//! its number of sets.

use std::net::{IpAddr, SocketAddr};

use crate::Transport;
use crate::features::services::frontend::Frontend;
use crate::kernel::nftables::{Field, Key, Set, SetKind};
use crate::kernel::{from_octets, octets};

/// The maximum number of session affinities that a node stores for each IP family.
const AFFINITIES_MAX: u32 = 131_072;

/// A class of frontends whose keys have the same format. Each class has its own maps and chains.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Class {
    pub is_ipv6: bool,
    /// True for node ports, whose keys have no address.
    pub is_node_port: bool,
}

/// A map that lists frontends. All except `Backends` are verdict maps, which lead to chains.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Map {
    /// The frontends that have source ranges.
    Guarded,
    /// The frontends that need one action for callers outside the cluster and another for callers
    /// inside.
    Outside,
    All,
    /// The frontends that have session affinity.
    Sticky,
    /// Maps a frontend and a slot number to a backend.
    Backends,
}

/// A set of addresses that several frontends may need.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum AddressSet {
    ClusterIps,
    /// The backends that run on this node, or whose node is unknown. Each key is the pair (address,
    /// address), so it matches a packet from a backend to itself.
    Hairpins,
}

impl Class {
    pub fn all() -> impl Iterator<Item = Self> {
        Self::with_addresses().into_iter().chain(Self::node_ports())
    }

    pub fn with_addresses() -> [Self; 2] {
        [false, true].map(|is_ipv6| Self {
            is_ipv6,
            is_node_port: false,
        })
    }

    pub fn node_ports() -> [Self; 2] {
        [false, true].map(|is_ipv6| Self {
            is_ipv6,
            is_node_port: true,
        })
    }

    pub fn of(frontend: Frontend) -> Self {
        Self {
            is_ipv6: frontend.address.is_ipv6(),
            is_node_port: frontend.is_node_port(),
        }
    }

    /// Returns the prefix of the names of this class's maps and chains.
    pub fn name(self) -> String {
        let noun = if self.is_node_port {
            "node_ports"
        } else {
            "services"
        };
        versioned(noun, self.is_ipv6)
    }

    /// Returns the fields of a packet that form a frontend's key.
    pub fn fields(self) -> Vec<Field> {
        let is_ipv6 = self.is_ipv6;
        self.fields_with(Field::Destination { is_ipv6 }, Field::DestinationPort)
    }

    /// Like `fields`, but for a packet whose destination has already been translated.
    pub fn original_fields(self) -> Vec<Field> {
        let is_ipv6 = self.is_ipv6;
        self.fields_with(
            Field::OriginalDestination { is_ipv6 },
            Field::OriginalDestinationPort,
        )
    }

    fn fields_with(self, address: Field, port: Field) -> Vec<Field> {
        let address = (!self.is_node_port).then_some(address);
        address.into_iter().chain([Field::Protocol, port]).collect()
    }
}

impl Map {
    pub fn name(self, class: Class) -> String {
        let suffix = match self {
            Self::Guarded => "_guarded",
            Self::Outside => "_outside",
            Self::All => "",
            Self::Sticky => "_sticky",
            Self::Backends => "_backends",
        };
        class.name() + suffix
    }

    fn declare(self, class: Class) -> Set {
        let is_ipv6 = class.is_ipv6;
        let has_slot = self == Self::Backends;
        let key = Key::Frontend {
            is_ipv6,
            has_address: !class.is_node_port,
            has_slot,
        };
        let kind = if has_slot {
            SetKind::Destinations { is_ipv6 }
        } else {
            SetKind::LargeVerdicts
        };
        empty_set(self.name(class), key, kind)
    }
}

impl AddressSet {
    pub fn name(self, is_ipv6: bool) -> String {
        match self {
            Self::ClusterIps => versioned("cluster_ips", is_ipv6),
            Self::Hairpins => versioned("hairpins", is_ipv6),
        }
    }

    pub fn key(self, address: IpAddr) -> Vec<u8> {
        match self {
            Self::ClusterIps => octets(address),
            Self::Hairpins => octets(address).repeat(2),
        }
    }

    fn declare(self, is_ipv6: bool) -> Set {
        let key = match self {
            Self::ClusterIps => Key::Address { is_ipv6 },
            Self::Hairpins => Key::AddressPair { is_ipv6 },
        };
        empty_set(self.name(is_ipv6), key, SetKind::Large)
    }
}

/// Returns the name of the session affinity map. Its key is a client's address plus the Service
/// address, protocol and port. Its value is the backend that this client keeps using.
pub fn affinities(is_ipv6: bool) -> String {
    versioned("affinities", is_ipv6)
}

/// Declares all sets and maps for Services, without their elements.
pub fn declare_all() -> Vec<Set> {
    let mut sets = Vec::from(Class::with_addresses().map(|class| Map::Guarded.declare(class)));
    for class in Class::all() {
        sets.extend(
            [Map::Outside, Map::All, Map::Sticky, Map::Backends].map(|map| map.declare(class)),
        );
    }
    for is_ipv6 in [false, true] {
        sets.extend([AddressSet::ClusterIps, AddressSet::Hairpins].map(|set| set.declare(is_ipv6)));
        let key = Key::Flow {
            is_ipv6,
            has_port: true,
        };
        let kind = SetKind::RecentDestinations {
            is_ipv6,
            size: AFFINITIES_MAX,
        };
        sets.push(empty_set(affinities(is_ipv6), key, kind));
    }
    sets
}

fn empty_set(name: String, key: Key, kind: SetKind) -> Set {
    Set {
        name,
        key,
        kind,
        elements: Default::default(),
    }
}

fn versioned(name: &str, is_ipv6: bool) -> String {
    format!("{name}{}", if is_ipv6 { 6 } else { 4 })
}

/// Encodes a frontend as a key. The kernel pads each field to four bytes.
pub fn frontend_key(frontend: Frontend) -> Vec<u8> {
    let mut key = if frontend.is_node_port() {
        Vec::new()
    } else {
        octets(frontend.address)
    };
    let [high, low] = frontend.port.to_be_bytes();
    key.extend([frontend.transport as u8, 0, 0, 0, high, low, 0, 0]);
    key
}

pub fn slot_key(frontend: Frontend, slot: u32) -> Vec<u8> {
    let mut key = frontend_key(frontend);
    key.extend(slot.to_ne_bytes());
    key
}

pub fn backend_value(backend: SocketAddr) -> Vec<u8> {
    let mut value = octets(backend.ip());
    let [high, low] = backend.port().to_be_bytes();
    value.extend([high, low, 0, 0]);
    value
}

pub fn decode_backend(value: &[u8]) -> Option<SocketAddr> {
    let (address, [high, low, _, _]) = value.split_last_chunk()?;
    Some(SocketAddr::new(
        from_octets(address)?,
        u16::from_be_bytes([*high, *low]),
    ))
}

/// Decodes a key of the session affinity map, and returns the address, protocol and port to which
/// the client connected.
pub fn decode_dialed(key: &[u8]) -> Option<Frontend> {
    let (addresses, [protocol, _, _, _, high, low, _, _]) = key.split_last_chunk()?;
    let mut transports = [Transport::Tcp, Transport::Udp, Transport::Sctp].into_iter();
    Some(Frontend {
        address: from_octets(&addresses[addresses.len() / 2..])?,
        port: u16::from_be_bytes([*high, *low]),
        transport: transports.find(|transport| *transport as u8 == *protocol)?,
    })
}
