//! A compact encoding for the lists of addresses that a node and the leader exchange. Each address
//! is stored as its difference from the previous one.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use berth_proto::v1::PeerAddresses;

/// Encodes a list of addresses. They may be in any order, and may contain duplicates.
pub fn encode(addresses: impl IntoIterator<Item = IpAddr>) -> PeerAddresses {
    let mut addresses = Vec::from_iter(addresses);
    addresses.sort_unstable();
    addresses.dedup();
    let mut list = PeerAddresses::default();
    let mut last_ipv4 = 0;
    let mut last_ipv6 = 0;
    for address in addresses {
        match address {
            IpAddr::V4(address) => {
                list.ipv4_gaps.push(address.to_bits() - last_ipv4);
                last_ipv4 = address.to_bits();
            }
            IpAddr::V6(address) => {
                let gap = address.to_bits() - last_ipv6;
                list.ipv6_gaps.extend([(gap >> 64) as u64, gap as u64]);
                last_ipv6 = address.to_bits();
            }
        }
    }
    list
}

/// Decodes the addresses in ascending order. If a difference would overflow the address range, the
/// rest of that IP family's list is ignored.
pub fn decode(list: &PeerAddresses) -> impl Iterator<Item = IpAddr> {
    let ipv4 = list.ipv4_gaps.iter().scan(0_u32, |last, gap| {
        *last = last.checked_add(*gap)?;
        Some(IpAddr::from(Ipv4Addr::from_bits(*last)))
    });
    let (gaps, _) = list.ipv6_gaps.as_chunks();
    let ipv6 = gaps.iter().scan(0_u128, |last, &[upper, lower]| {
        *last = last.checked_add(u128::from(upper) << 64 | u128::from(lower))?;
        Some(IpAddr::from(Ipv6Addr::from_bits(*last)))
    });
    ipv4.chain(ipv6)
}
