//! A compact list of Service backends. It needs 7 bytes for an IPv4 backend, whereas a `SocketAddr`
//! needs 32. This matters because a large cluster has a million backends. This module does no I/O.

use std::net::{IpAddr, SocketAddr};

use ipnet::IpNet;

use super::frontend::{Outside, Target};

/// A [`Target`] in compact form.
#[derive(Debug, PartialEq)]
pub struct PackedTarget {
    backends: Packed,
    serving: Packed,
    affinity_seconds: u32,
    keeps_source: bool,
    has_endpoints: bool,
    /// The rarely used fields. This is `None` if they all have their default values, as they do for
    /// most frontends.
    rare: Option<Box<RareFields>>,
}

#[derive(Clone, Debug, Default, PartialEq)]
struct RareFields {
    own_addresses: Vec<IpAddr>,
    outside: Outside,
    source_ranges: Vec<IpNet>,
}

impl PackedTarget {
    pub fn new(target: &Target) -> Self {
        let rare = RareFields {
            own_addresses: target.own_addresses.clone(),
            outside: target.outside.clone(),
            source_ranges: target.source_ranges.clone(),
        };
        Self {
            backends: Packed::new(&target.backends),
            serving: Packed::new(&target.serving),
            affinity_seconds: target.affinity_seconds,
            keeps_source: target.keeps_source,
            has_endpoints: target.has_endpoints,
            rare: (rare != RareFields::default()).then(|| Box::new(rare)),
        }
    }

    pub fn serving(&self) -> impl Iterator<Item = SocketAddr> {
        self.serving.backends()
    }

    pub fn unpack(&self) -> Target {
        let rare = self.rare.as_deref().cloned().unwrap_or_default();
        Target {
            backends: self.backends.backends().collect(),
            serving: self.serving().collect(),
            affinity_seconds: self.affinity_seconds,
            keeps_source: self.keeps_source,
            has_endpoints: self.has_endpoints,
            own_addresses: rare.own_addresses,
            outside: rare.outside,
            source_ranges: rare.source_ranges,
        }
    }
}

/// A list of backends, encoded as bytes. Each backend is stored as its address length, its address
/// and its port. An empty slot is a single zero byte.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Packed(Box<[u8]>);

impl Packed {
    pub fn new<'a>(backends: impl IntoIterator<Item = &'a SocketAddr>) -> Self {
        Self::with_gaps(backends.into_iter().copied().map(Some))
    }

    pub fn with_gaps(slots: impl IntoIterator<Item = Option<SocketAddr>>) -> Self {
        let mut bytes = Vec::new();
        for slot in slots {
            let Some(backend) = slot else {
                bytes.push(0);
                continue;
            };
            bytes.push(if backend.is_ipv4() { 4 } else { 16 });
            match backend.ip() {
                IpAddr::V4(address) => bytes.extend_from_slice(&address.octets()),
                IpAddr::V6(address) => bytes.extend_from_slice(&address.octets()),
            }
            bytes.extend_from_slice(&backend.port().to_be_bytes());
        }
        // Copy the bytes into an allocation of the exact size. Shrinking the vector in place would
        // fragment the heap.
        Self(bytes.as_slice().into())
    }

    pub fn slots(&self) -> impl Iterator<Item = Option<SocketAddr>> {
        let mut rest = &self.0[..];
        std::iter::from_fn(move || {
            let address = match take::<1>(&mut rest)? {
                [0] => return Some(None),
                [4] => IpAddr::from(take::<4>(&mut rest)?),
                _ => IpAddr::from(take::<16>(&mut rest)?),
            };
            let port = u16::from_be_bytes(take(&mut rest)?);
            Some(Some(SocketAddr::new(address, port)))
        })
    }

    pub fn backends(&self) -> impl Iterator<Item = SocketAddr> {
        self.slots().flatten()
    }
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    let (first, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(*first)
}
