//! An egress claim from one node's point of view. An egress claim is a fixed source address that
//! selected pods share for their outgoing connections. This module does no I/O.

mod ports;

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;

pub use ports::{EgressPorts, OpenPorts};

/// An egress claim: a fixed source address that selected pods share for their outgoing connections.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EgressClaim {
    /// The claim's name, for use in messages.
    pub name: String,
    /// The claim's addresses: at most one IPv4 and one IPv6 address.
    pub addresses: Vec<IpAddr>,
    /// The destinations for which the claim's addresses are used. An empty list means all hosts
    /// outside the cluster.
    pub destinations: Vec<IpNet>,
    /// The destinations for which the claim's addresses are never used.
    pub except: Vec<IpNet>,
    pub ports: EgressPorts,
    /// Maps the address of each selected pod on this node to its sandbox's container ID.
    pub pods: BTreeMap<IpAddr, String>,
}

impl EgressClaim {
    /// Returns the claim's address in the given IP family.
    pub fn address(&self, is_ipv6: bool) -> Option<IpAddr> {
        let mut all = self.addresses.iter().copied();
        all.find(|address| address.is_ipv6() == is_ipv6)
    }

    /// Returns true if the claim applies to connections from `pod` to the destination `to`.
    pub(crate) fn covers(&self, pod: IpAddr, to: IpAddr) -> bool {
        let mut destinations = self.destinations.iter();
        self.pods.contains_key(&pod)
            && (self.destinations.is_empty() || destinations.any(|cidr| cidr.contains(&to)))
    }
}
