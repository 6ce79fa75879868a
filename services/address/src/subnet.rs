//! Computes a subnet's bounds and gateway, and the addresses in it that can never be assigned to
//! pods.

use super::{AddressRange, Family, NetworkKind, Subnet, address, number};
use ipnet::IpNet;
use std::net::IpAddr;

/// The number of addresses that the cloud reserves at the end of a vSwitch. It also reserves the
/// first address.
const VPC_LAST: u128 = 3;
/// The number of addresses that the cloud reserves at the end of a vSwitch's IPv6 subnet.
const VPC_LAST_IPV6: u128 = 9;

// === impl Subnet ===

impl Subnet {
    pub fn family(&self) -> Family {
        match self.cidr {
            IpNet::V4(_) => Family::V4,
            IpNet::V6(_) => Family::V6,
        }
    }

    /// Returns the subnet's first and last address as numbers.
    pub fn span(&self) -> (u128, u128) {
        match self.cidr {
            IpNet::V4(net) => (number(net.network().into()), number(net.broadcast().into())),
            IpNet::V6(net) => (number(net.network().into()), number(net.broadcast().into())),
        }
    }

    /// Returns the total number of addresses in the subnet, including those that cannot be
    /// assigned.
    pub fn size(&self) -> u128 {
        let (first, last) = self.span();
        // For `::/0`, the size does not fit into a `u128`, so the result is too small by one. Such
        // a subnet can appear in a user's address plan, but the servers never store one.
        (last - first).saturating_add(1)
    }

    /// Returns true if the subnet contains `address`.
    pub fn contains(&self, address: IpAddr) -> bool {
        let (first, last) = self.span();
        (first..=last).contains(&number(address))
    }

    /// Returns the gateway for pods in this subnet. A routed network uses the configured gateway,
    /// and a VPC uses the third address from the end.
    pub fn gateway(&self, kind: NetworkKind) -> Option<IpAddr> {
        match kind {
            NetworkKind::Routed => self.gateway,
            NetworkKind::Vpc => Some(address(self.span().1.saturating_sub(2))),
        }
    }

    /// Returns the address that follows the network address. The `bridge` CNI plugin takes this
    /// address for itself if no gateway is configured. Returns `None` if the subnet has only one
    /// address.
    pub fn first_host(&self) -> Option<IpAddr> {
        let (first, last) = self.span();
        (first < last).then(|| address(first + 1))
    }

    /// Returns the addresses that can never be assigned in this kind of network, in no particular
    /// order:
    ///
    /// - Routed IPv4: the network address, the broadcast address and the gateway. A /31 or /32 has
    ///   no network or broadcast address (RFC 3021).
    /// - Routed IPv6: the subnet-router anycast address (RFC 4291 §2.6.1) and the gateway. A /127
    ///   or /128 has no anycast address (RFC 6164).
    /// - VPC, in both families: the first address and the last three. See also
    ///   [`Self::reserved_by_cloud`].
    pub fn excluded_by_rule(&self, kind: NetworkKind) -> Vec<AddressRange> {
        let (first, last) = self.span();
        let single = |number| AddressRange::from_numbers(number, number);
        match (kind, self.cidr) {
            (NetworkKind::Vpc, _) => vec![
                single(first),
                AddressRange::from_numbers(last.saturating_sub(VPC_LAST - 1), last),
            ],
            (NetworkKind::Routed, IpNet::V4(net)) => {
                let ends = [first, last]
                    .map(single)
                    .into_iter()
                    .filter(|_| net.prefix_len() < 31);
                ends.chain(self.gateway.map(|at| single(number(at))))
                    .collect()
            }
            (NetworkKind::Routed, IpNet::V6(net)) => {
                let anycast = Some(single(first)).filter(|_| net.prefix_len() < 127);
                let gateway = self.gateway.map(|at| single(number(at)));
                anycast.into_iter().chain(gateway).collect()
            }
        }
    }

    /// A VPC reserves the last nine addresses of an IPv6 subnet. This returns the first six of
    /// them, because [`Self::excluded_by_rule`] already covers the last three. Berth has only
    /// excluded these six since cluster version 5, so an older pod may still have one.
    ///
    /// Returns `None` unless this is an IPv6 subnet in a VPC. Also returns `None` if the subnet is
    /// so small that no address would be left, which does not happen in a real cloud.
    pub fn reserved_by_cloud(&self, kind: NetworkKind) -> Option<AddressRange> {
        let (_, last) = self.span();
        let is_reserved = kind == NetworkKind::Vpc && self.family() == Family::V6;
        let range = || AddressRange::from_numbers(last + 1 - VPC_LAST_IPV6, last - VPC_LAST);
        (is_reserved && self.size() > VPC_LAST_IPV6 + 1).then(range)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::merge;

    fn usable(cidr: &str, gateway: Option<&str>, kind: NetworkKind) -> u128 {
        let subnet = Subnet {
            cidr: cidr.parse().expect("cidr"),
            gateway: gateway.map(|at| at.parse().expect("gateway")),
        };
        let excluded: u128 = merge(subnet.excluded_by_rule(kind))
            .iter()
            .map(AddressRange::size)
            .sum();
        subnet.size() - excluded
    }

    /// Promise: what is left of a subnet after the exclusions by rule, as a table.
    #[test]
    fn what_is_left() {
        use NetworkKind::{Routed, Vpc};
        let table: [(&str, Option<&str>, NetworkKind, u128); 12] = [
            ("10.0.0.0/24", None, Vpc, 252),
            ("10.0.0.0/29", None, Vpc, 4),
            ("10.0.0.0/24", None, Routed, 254),
            ("10.0.0.0/24", Some("10.0.0.1"), Routed, 253),
            ("10.0.0.0/31", None, Routed, 2),
            ("10.0.0.0/31", Some("10.0.0.0"), Routed, 1),
            ("10.0.0.7/32", None, Routed, 1),
            ("10.0.0.0/8", None, Routed, 16_777_214),
            ("fd00::/64", None, Routed, (1 << 64) - 1),
            ("fd00::/64", Some("fd00::1"), Routed, (1 << 64) - 2),
            ("fd00::/127", None, Routed, 2),
            ("fd00::/48", None, Vpc, (1 << 80) - 4),
        ];
        for (cidr, gateway, kind, left) in table {
            assert_eq!(
                usable(cidr, gateway, kind),
                left,
                "{cidr} {kind:?} {gateway:?}"
            );
        }
    }

    /// Promise: on a VPC the gateway is the third address from the end.
    #[test]
    fn the_gateway_of_a_vpc() {
        let subnet = Subnet {
            cidr: "10.0.0.0/24".parse().expect("cidr"),
            gateway: None,
        };
        assert_eq!(subnet.gateway(NetworkKind::Vpc), "10.0.0.253".parse().ok());
        assert_eq!(subnet.gateway(NetworkKind::Routed), None);
    }
}
