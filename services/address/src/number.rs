//! Converts between IP addresses and 128-bit numbers. An IPv4 address uses the number of its
//! IPv4-mapped IPv6 form (RFC 4291 §2.5.5.2), so that both families share one ordering.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The number of `::ffff:0.0.0.0`, the first IPv4-mapped address.
const MAPPED: u128 = 0xffff_0000_0000;
/// The number of `::ffff:255.255.255.255`, the last IPv4-mapped address. Berth rejects IPv6 subnets
/// below this number, so an IPv6 address never has the same number as an IPv4 address.
pub const MAPPED_LAST: u128 = 0xffff_ffff_ffff;

/// Converts an IP address to a 128-bit number. An IPv4 address uses its IPv4-mapped IPv6 form.
pub fn number(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(v4) => MAPPED | u128::from(v4.to_bits()),
        IpAddr::V6(v6) => v6.to_bits(),
    }
}

/// Converts a 128-bit number to an IP address. A number in the IPv4-mapped range becomes an IPv4
/// address.
pub fn address(number: u128) -> IpAddr {
    match number >> 32 {
        0xffff => IpAddr::V4(Ipv4Addr::from_bits(number as u32)),
        _ => IpAddr::V6(Ipv6Addr::from_bits(number)),
    }
}

/// Returns the 4 or 16 bytes of `address`, in network byte order.
pub fn octets(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(v4) => v4.octets().into(),
        IpAddr::V6(v6) => v6.octets().into(),
    }
}

/// Builds an IP address from bytes in network byte order. Returns `None` unless there are exactly 4
/// or 16 bytes.
pub fn from_octets(bytes: &[u8]) -> Option<IpAddr> {
    let ipv4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    ipv4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from))
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: an address is its number and back, in both families, and the order is the addresses'.
    #[test]
    fn there_and_back() {
        let texts = [
            "0.0.0.0",
            "10.0.0.1",
            "255.255.255.255",
            "2001:db8::1",
            "fd00::ffff:1",
        ];
        let addresses: Vec<IpAddr> = texts
            .iter()
            .map(|text| text.parse().expect("address"))
            .collect();
        for address in &addresses {
            assert_eq!(super::address(number(*address)), *address);
        }
        assert!(addresses.is_sorted_by_key(|address| number(*address)));
    }
}
