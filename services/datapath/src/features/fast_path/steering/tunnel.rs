//! The eBPF programs can add and remove VXLAN headers themselves, instead of using the kernel's
//! VXLAN driver. This module checks that the node's routes, IPsec policies and sysctls would give
//! the same result either way.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::{LOOPBACK, rules};
use crate::kernel::foreign::{ForeignRoute, ForeignRule, UdpProbe};
use crate::kernel::xfrm::{Direction, Policy};
use crate::kernel::{Kernel, Vxlan, read_sysctl};
use crate::{Error, Limit, Traffic, Transport};

/// The size of the outer Ethernet, IPv4, UDP and VXLAN headers that `bpf/tunnel.h` adds to a
/// packet.
pub const HEADERS_BYTES: u32 = 50;
/// The TTL that the eBPF programs put into the outer IP header.
const TTL: u32 = 64;
/// The start of the kernel's default range of local ports. If the node's range does not cover
/// `FIRST_PORT` to `LAST_PORT`, VXLAN is left to the kernel's driver.
const FIRST_PORT: u32 = 32_768;
/// The end of the kernel's default range of local ports.
const LAST_PORT: u32 = 60_999;

/// A VXLAN tunnel between nodes with IPv4 addresses. A tunnel over IPv6 needs no check, because the
/// kernel's driver always handles it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tunnel {
    pub device: u32,
    pub uplink: u32,
    pub vxlan: Vxlan,
    /// The largest MTU of any pod that uses the tunnel.
    pub pod_mtu: u32,
}

impl Tunnel {
    pub fn limit(
        &self,
        kernel: &mut Kernel,
        rules: &[ForeignRule],
        policies: &[Policy],
    ) -> Result<Option<Limit>, Error> {
        let peers = kernel.tunnel_peers(self.device)?;
        let marks = rules::sample_marks(rules);
        let policy = policies
            .iter()
            .find(|policy| self.is_covered(policy, &peers));
        let cause = policy
            .map(Policy::to_string)
            .or_else(check_sysctls)
            .or_else(|| {
                peers
                    .iter()
                    .find_map(|peer| self.check_peer_route(kernel, *peer, &marks))
            });
        Ok(cause.map(|cause| Limit::for_setting(Traffic::Tunnel, &cause)))
    }

    /// Returns the largest pod packet that fits through the tunnel: the smallest MTU of the routes
    /// to other nodes, minus the VXLAN overhead. Returns `None` if no route has an MTU.
    pub fn inner_mtu(&self, kernel: &mut Kernel) -> Result<Option<u32>, Error> {
        let peers = kernel.tunnel_peers(self.device)?;
        let mtus = peers.into_iter().filter_map(|peer| {
            let probe = UdpProbe {
                from: self.vxlan.local,
                to: (peer, self.vxlan.port).into(),
                mark: 0,
                wants_entry: false,
            };
            kernel.route_for(probe)?.mtu
        });
        Ok(mtus.min().map(|mtu| mtu.saturating_sub(HEADERS_BYTES)))
    }

    fn is_covered(&self, policy: &Policy, peers: &BTreeSet<IpAddr>) -> bool {
        let (own, others) = match policy.direction {
            Direction::Out => (policy.from, policy.to),
            Direction::In => (policy.to, policy.from),
            Direction::Forward => return false,
        };
        own.contains(&self.vxlan.local)
            && [0, Transport::Udp as u8].contains(&policy.protocol)
            && policy.has_port(self.vxlan.port)
            && peers.iter().any(|peer| others.contains(peer))
    }

    fn check_peer_route(
        &self,
        kernel: &mut Kernel,
        peer: IpAddr,
        marks: &BTreeSet<u32>,
    ) -> Option<String> {
        let Vxlan { local, port, .. } = self.vxlan;
        // Look up the route as the eBPF programs do, without a port. Request the routing table's
        // entry, because only that lists all next hops.
        let own = UdpProbe {
            from: local,
            to: (peer, 0).into(),
            mark: 0,
            wants_entry: true,
        };
        let taken = kernel.route_for(own);
        [0].iter().chain(marks).find_map(|&mark| {
            let route = kernel.route_for(UdpProbe { to: (peer, port).into(), mark, wants_entry: false, ..own });
            let difference = match route.as_ref().zip(taken.as_ref()) {
                Some((route, _)) if route.links == [LOOPBACK] => return None,
                Some((route, taken)) => self.difference(kernel, route, taken)?,
                None => "is missing or refuses packets".into(),
            };
            Some(format!(
                "the route to node {peer} {difference} (see `ip route get {peer} from {local} ipproto udp dport {port} mark {mark:#x}`)"
            ))
        })
    }

    /// Checks that the routes to another node suit the fast path. Returns a description of the
    /// first problem, or `None` if there is none.
    ///
    /// `route` is the route that the kernel's VXLAN driver would use. `ebpf_route` is the route
    /// that the eBPF programs would use.
    fn difference(
        &self,
        kernel: &mut Kernel,
        route: &ForeignRoute,
        ebpf_route: &ForeignRoute,
    ) -> Option<String> {
        let needed = self.pod_mtu + HEADERS_BYTES;
        if let Some(other) = route
            .links
            .iter()
            .chain(&ebpf_route.links)
            .find(|link| **link != self.uplink)
        {
            let link = kernel.link_at(*other).ok().flatten().unwrap_or_default();
            Some(format!("leads through {}", link.name))
        } else if let Some(mtu) = route.mtu.filter(|mtu| *mtu < needed) {
            Some(format!(
                "has an MTU of {mtu}, while pods with an MTU of {} need {needed}",
                self.pod_mtu
            ))
        } else if route.is_encapsulating || ebpf_route.is_encapsulating {
            Some("has an `encap`".into())
        } else if route.hop_limit.is_some_and(|hops| hops != TTL) {
            Some("has its own `hoplimit`".into())
        } else if ebpf_route.links.len() == 1 && route.gateway != ebpf_route.gateway {
            Some("has another next hop for some packets".into())
        } else {
            None
        }
    }
}

fn check_sysctls() -> Option<String> {
    let numbers = |path| {
        let text = read_sysctl(path).unwrap_or_default();
        Vec::from_iter(
            text.split_whitespace()
                .filter_map(|word| word.parse::<u32>().ok()),
        )
    };
    if let [ttl] = numbers("ipv4/ip_default_ttl")[..]
        && ttl != TTL
    {
        return Some(format!("net.ipv4.ip_default_ttl is {ttl} instead of {TTL}"));
    }
    let is_narrower = matches!(numbers("ipv4/ip_local_port_range")[..], [first, last] if first > FIRST_PORT || last < LAST_PORT);
    is_narrower.then(|| {
        format!("net.ipv4.ip_local_port_range lacks some of the ports {FIRST_PORT} to {LAST_PORT}")
    })
}
