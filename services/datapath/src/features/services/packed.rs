//! A list of backends in 7 bytes for each IPv4 one, where a `SocketAddr` takes 32. A large cluster has a million of them. Pure.

use std::net::{IpAddr, SocketAddr};

/// For each: the length of its address, the address and the port. A gap is a single zero.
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
        // A copy, because shrinking would leave a hole in the heap.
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
