//! Computes the destinations that an egress claim applies to. An egress claim is a fixed source
//! address that selected pods share for their outgoing connections. The nodes build their NAT rules
//! from this module's results, and `berthctl explain` describes the same results.
//!
//! Connections to pods, nodes and link-local addresses never use a claim's address, so they are not
//! handled here.

use ipnet::IpNet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The networks `0.0.0.0/0` and `::/0`, in this order.
pub const EVERYWHERE: [IpNet; 2] = [
    IpNet::new_assert(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0),
    IpNet::new_assert(IpAddr::V6(Ipv6Addr::UNSPECIFIED), 0),
];

/// The settings that determine which hosts an egress claim covers on one node.
#[derive(Clone, Copy, Debug, Default)]
pub struct Scope<'a> {
    /// The claim's `destinations`. An empty list is the same as [`EVERYWHERE`].
    pub destinations: &'a [IpNet],
    /// The destinations that the claim excludes in its `except` field.
    pub except: &'a [IpNet],
    /// The networks that are directly connected to the node. This leaves out the networks on the
    /// node's uplink, and those on the link where the claim's address is announced.
    pub connected: &'a [IpNet],
}

impl Scope<'_> {
    /// Returns the destinations for which pods use the claim's address, as sorted and disjoint
    /// networks. If several claims select a pod and cover a destination, the oldest claim applies.
    ///
    /// In `destinations`, `0.0.0.0/0` and `::/0` mean "everything except the networks in
    /// `connected`". Any other entry is covered in full, even if it is directly connected. A host
    /// in `except` is never covered.
    pub fn hosts(&self) -> Vec<IpNet> {
        let entries = if self.destinations.is_empty() {
            &EVERYWHERE
        } else {
            self.destinations
        };
        let (wildcards, mut hosts): (Vec<_>, Vec<_>) =
            entries.iter().partition(|entry| entry.prefix_len() == 0);
        hosts.extend(subtract(&wildcards, self.connected));
        subtract(&hosts, self.except)
    }
}

/// Returns the addresses that are in `networks` but not in `removed`, as the shortest sorted list
/// of networks.
pub fn subtract(networks: &[IpNet], removed: &[IpNet]) -> Vec<IpNet> {
    let mut rest = Vec::new();
    for network in IpNet::aggregate(&networks.to_vec()) {
        add_rest(&mut rest, network, removed);
    }
    rest
}

fn add_rest(rest: &mut Vec<IpNet>, network: IpNet, removed: &[IpNet]) {
    if removed.iter().any(|hole| hole.contains(&network)) {
        return;
    }
    let holes = Vec::from_iter(
        removed
            .iter()
            .copied()
            .filter(|hole| network.contains(hole)),
    );
    if holes.is_empty() {
        rest.push(network);
        return;
    }
    // Split the network in half, and recurse. The split is always possible: the network contains a
    // smaller network from `removed`, so it has at least two addresses.
    let prefix_len = network.prefix_len() + 1;
    for end in [network.network(), network.broadcast()] {
        add_rest(rest, IpNet::new_assert(end, prefix_len).trunc(), &holes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn networks(text: &str) -> Vec<IpNet> {
        let words = text.split_whitespace();
        words.map(|word| word.parse().expect("a CIDR")).collect()
    }

    /// Promise: a connected network is covered only by an entry other than `0.0.0.0/0` or `::/0`,
    /// and a host in `except` is never covered.
    #[test]
    fn only_a_named_connected_network_is_covered() {
        let hosts =
            networks("10.20.0.9/32 10.20.0.10/32 203.0.113.2/32 fd20::9/128 2001:db8::2/128");
        let covered = |destinations: &str, except: &str| {
            let scope = Scope {
                destinations: &networks(destinations),
                except: &networks(except),
                connected: &networks("10.20.0.0/24 fd20::/64"),
            };
            let all = scope.hosts();
            let is_covered = |host| all.iter().any(|network| network.contains(host));
            String::from_iter(
                hosts
                    .iter()
                    .map(|host| if is_covered(host) { 'x' } else { '-' }),
            )
        };
        assert_eq!(covered("", ""), "--x-x");
        assert_eq!(covered("0.0.0.0/0", ""), "--x--");
        assert_eq!(covered("0.0.0.0/0 10.20.0.9/32 fd20::/64", ""), "x-xx-");
        assert_eq!(covered("10.0.0.0/8", ""), "xx---");
        assert_eq!(covered("10.0.0.0/8", "10.20.0.9/32"), "-x---");
        assert_eq!(covered("", "203.0.113.0/24"), "----x");
        assert_eq!(covered("", "::/0"), "--x--");
    }

    /// Promise: subtraction is exact at both ends of an address family, and never mixes families.
    #[test]
    fn subtraction_is_exact() {
        let rest = |all: &str, removed: &str| subtract(&networks(all), &networks(removed));
        assert_eq!(
            rest("10.0.0.0/30 10.0.0.4/30", "10.0.0.2/32 ::/0"),
            networks("10.0.0.0/31 10.0.0.3/32 10.0.0.4/30")
        );
        assert_eq!(subtract(&EVERYWHERE, &[]), EVERYWHERE);
        let ends = networks(
            "0.0.0.0/32 255.255.255.255/32 ::/128 ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff/128",
        );
        let middle = subtract(&EVERYWHERE, &ends);
        assert_eq!(subtract(&middle, &[]), middle);
        assert_eq!(subtract(&EVERYWHERE, &middle), ends);
    }
}
