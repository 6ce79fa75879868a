//! Chooses the local source address for a BGP session.

use std::net::{IpAddr, UdpSocket};

use ipnet::IpNet;

use crate::kernel::Kernel;
use crate::{Settings, Uplink};

/// Returns the source address for a BGP session with `router`, or `None` if there is no route to
/// the router.
///
/// The node's own IP address is preferred if it is on the interface that leads to the router.
/// Otherwise this returns the address that the kernel would choose.
pub fn source_address(settings: &Settings, router: IpAddr) -> Option<IpAddr> {
    let mut kernel = Kernel::open().ok()?;
    // Connect a UDP socket to find out which source address the kernel would choose. This sends no
    // packet.
    let socket = UdpSocket::bind(if router.is_ipv4() {
        "0.0.0.0:0"
    } else {
        "[::]:0"
    })
    .ok()?;
    socket.connect((router, super::BGP_PORT)).ok()?;
    let preferred = socket.local_addr().ok()?.ip();
    let uplink = Uplink::find(settings).unwrap_or_default();
    let own = [&settings.node_ips[..], &uplink.addresses].concat();
    Some(choose(router, preferred, &own, &kernel.addresses().ok()?))
}

/// Returns the first address in `own` that is suitable for reaching `router`, or `preferred` if
/// none is.
///
/// `own` holds the node's primary addresses. `preferred` is the source address that the kernel
/// would choose, which for IPv6 is the newest one. `all` lists every local address with its
/// interface index.
fn choose(router: IpAddr, preferred: IpAddr, own: &[IpAddr], all: &[(u32, IpNet)]) -> IpAddr {
    let find = |address: IpAddr| all.iter().filter(move |(_, net)| net.addr() == address);
    let fits = |(link, network): &&(u32, IpNet)| {
        find(preferred).any(|(other_link, other)| {
            if other.contains(&router) {
                // The router is directly connected. If the interface has two networks, require an
                // address in the router's network, because that is the address the router expects.
                other_link == link && (other.contains(&network.addr()) || network.contains(&router))
            } else {
                other_link == link || network.contains(&router)
            }
        })
    };
    let candidates = own
        .iter()
        .filter(|at| at.is_ipv4() == router.is_ipv4() && preferred != router);
    candidates
        .flat_map(|at| find(*at))
        .find(fits)
        .map_or(preferred, |(_, network)| network.addr())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: the node's address wins over a later one on the link to the router, but not on another link or in another network.
    #[test]
    fn the_nodes_address_wins_on_its_link() {
        for (node, other, other_link, router, wins) in [
            ("fd00::11/64", "fd00::19/64", 2, "fd00::1", true),
            ("fd00::11/64", "fd00::2/128", 2, "fd00::1", true),
            ("fd00::11/128", "fd00::19/64", 2, "fd00::1", true),
            ("fd00::11/64", "fd00::19/64", 2, "fd77::1", true),
            ("10.0.0.11/24", "10.0.0.9/24", 2, "10.0.0.1", true),
            ("10.0.0.11/24", "10.0.0.9/24", 2, "10.0.0.9", false),
            ("10.0.0.11/24", "10.1.0.11/24", 2, "10.1.0.1", false),
            ("10.255.0.1/32", "10.1.0.11/24", 3, "10.1.0.1", false),
            ("10.0.0.11/24", "10.1.0.11/24", 3, "10.7.0.1", false),
            ("10.0.0.11/24", "fd00::19/64", 2, "fd77::1", false),
        ] {
            let node: IpNet = node.parse().unwrap();
            let other: IpNet = other.parse().unwrap();
            let all = [(2, node), (other_link, other)];
            let chosen = choose(router.parse().unwrap(), other.addr(), &[node.addr()], &all);
            assert_eq!(chosen == node.addr(), wins, "{node} {other} {router}");
        }
    }
}
