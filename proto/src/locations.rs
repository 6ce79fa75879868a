//! Writes and reads the packed addresses of the nodes' stream.

use std::net::{IpAddr, Ipv4Addr};

use crate::v1::AddressLocations;

impl AddressLocations {
    /// Returns the addresses of all three lists.
    pub fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        let ipv4 = self.ipv4.as_chunks::<4>().0.iter().copied();
        let ipv6 = self.ipv6.as_chunks::<16>().0.iter().copied();
        let sums = self.ipv4_deltas.iter().scan(0_u32, |sum, delta| {
            *sum = sum.wrapping_add(*delta);
            Some(Ipv4Addr::from_bits(*sum).octets())
        });
        ipv4.chain(sums)
            .map(IpAddr::from)
            .chain(ipv6.map(IpAddr::from))
    }

    /// Moves `ipv4` into the empty `ipv4_deltas`. Sorted addresses take the fewest bytes.
    pub fn encode_deltas(&mut self) {
        let mut previous = 0;
        for octets in std::mem::take(&mut self.ipv4).as_chunks::<4>().0 {
            let address = u32::from_be_bytes(*octets);
            self.ipv4_deltas.push(address.wrapping_sub(previous));
            previous = address;
        }
    }
}
