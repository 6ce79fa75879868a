//! An address that pods share for their outgoing calls, as one node sees it. Pure.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::RangeInclusive;

use ipnet::IpNet;

/// One egress claim.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EgressIp {
    /// The claim's name, for messages.
    pub name: String,
    /// At most one address of each family.
    pub addresses: Vec<IpAddr>,
    /// The hosts that see the addresses. Empty = all outside the cluster.
    pub destinations: Vec<IpNet>,
    /// This node's block. Without one, its pods' calls are dropped.
    pub own_ports: Option<RangeInclusive<u16>>,
    /// The other nodes' blocks, by their names.
    pub other_ports: BTreeMap<String, RangeInclusive<u16>>,
    /// The addresses of this node's selected pods, each with its sandbox's container id.
    pub pods: BTreeMap<IpAddr, String>,
}

impl EgressIp {
    /// The claim's address of this family.
    pub fn address(&self, is_ipv6: bool) -> Option<IpAddr> {
        let mut all = self.addresses.iter().copied();
        all.find(|address| address.is_ipv6() == is_ipv6)
    }

    /// Whether the claim has this pod and this destination.
    pub(crate) fn covers(&self, pod: IpAddr, to: IpAddr) -> bool {
        let mut destinations = self.destinations.iter();
        self.pods.contains_key(&pod)
            && (self.destinations.is_empty() || destinations.any(|cidr| cidr.contains(&to)))
    }
}
