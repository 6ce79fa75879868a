//! An egress claim from one node's point of view. An egress claim is a fixed source address that
//! selected pods share for their outgoing connections. This module does no I/O.

mod ports;

use std::collections::BTreeMap;
use std::net::IpAddr;

use berth_address::egress::Scope;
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
    /// The networks that are directly connected to this node, except those on the uplink and on the
    /// interface that announces the claim's addresses. A new connection to a listed network does
    /// not use the claim's addresses as its source.
    pub connected: Vec<IpNet>,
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

    /// Returns the destination networks that the claim applies to on this node. A new connection to
    /// one of these networks gets one of the claim's addresses as its source.
    pub(crate) fn hosts(&self) -> Vec<IpNet> {
        self.hosts_without(&self.connected)
    }

    /// Returns the destination networks that the claim applies to according to its spec. Unlike
    /// `hosts`, this does not leave out the networks that are directly connected to this node.
    pub fn allowed_hosts(&self) -> Vec<IpNet> {
        self.hosts_without(&[])
    }

    fn hosts_without(&self, connected: &[IpNet]) -> Vec<IpNet> {
        let scope = Scope {
            destinations: &self.destinations,
            except: &self.except,
            connected,
        };
        scope.hosts()
    }
}
