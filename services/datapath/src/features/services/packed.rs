//! A compact list of Service backends. It needs 7 bytes for an IPv4 backend, whereas a `SocketAddr`
//! needs 32. This matters because a large cluster has a million backends. This module does no I/O.

use std::net::{IpAddr, SocketAddr};

/// A list of backends, encoded as bytes. Each backend is stored as its address length, its address
/// and its port. An empty slot is a single zero byte.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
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
