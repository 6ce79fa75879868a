//! A node's endpoint: the addresses and port to which other nodes send packets for its pods.

use crate::event::Writer;
use crate::id::{MacAddress, Revision};
use crate::outcome::Refusal;
use crate::stored::stored;
use ipnet::IpNet;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr};

stored! {
    /// A node's own IP addresses and the UDP port of its VXLAN overlay, as reported by its agent.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct NodeEndpoint {
        /// The node's addresses, at most one for each IP family. Tunnels use the first address.
        pub addresses: Vec<IpAddr> = 1,
        /// The UDP port for VXLAN, or 0 if the node has no overlay.
        pub vxlan_port: u16 = 2,
        /// The subnets that the node is directly attached to.
        pub networks: Vec<IpNet> = 3 => late,
        /// The MAC addresses of the node's interfaces in the subnets in `networks`. Other nodes use
        /// them to tell this node from unknown hosts on the link.
        pub macs: Vec<MacAddress> = 4 => (hash_macs),
        /// Distinguishes this node from another machine that may have used the same tunnel address
        /// before. `None` if there was no such machine.
        ///
        /// The epoch gives the node's tunnel a distinct MAC address. If two nodes have the same IP
        /// address, packets go to the node with the higher epoch.
        pub tunnel_epoch: Option<Revision> = 5 => (hash_tunnel_epoch),
    }
}

/// Hashes the MAC addresses, if any, with a marker byte that distinguishes them from `networks`.
fn hash_macs(endpoint: &NodeEndpoint, to: &mut Writer<'_>) {
    if !endpoint.macs.is_empty() {
        to.no_text(60);
        to.put(&endpoint.macs);
    }
}

fn hash_tunnel_epoch(endpoint: &NodeEndpoint, to: &mut Writer<'_>) {
    to.marked(61, &endpoint.tunnel_epoch);
}

impl NodeEndpoint {
    /// Validates the endpoint. Returns an error if other nodes could not send packets to it.
    pub fn check(&self) -> Result<(), Refusal> {
        let is_no_host = |address: &&IpAddr| {
            address.is_unspecified() || address.is_multicast() || **address == Ipv4Addr::BROADCAST
        };
        let ipv4 = self
            .addresses
            .iter()
            .filter(|address| address.is_ipv4())
            .count();
        let reason = if let Some(address) = self.addresses.iter().find(is_no_host) {
            format!("{address} is not a unicast address")
        } else if ipv4 > 1 || self.addresses.len() - ipv4 > 1 {
            "a node can have at most one IPv4 and one IPv6 address".to_owned()
        } else if self.addresses.is_empty() && self.vxlan_port != 0 {
            "a VXLAN port needs a node address: give the node's IP address too".to_owned()
        } else {
            return Ok(());
        };
        let field = "endpoint";
        Err(Refusal::Invalid { field, reason })
    }
}

impl fmt::Display for NodeEndpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for address in &self.addresses {
            write!(f, "{address} ")?;
        }
        for network in &self.networks {
            write!(f, "on {network} ")?;
        }
        for mac in &self.macs {
            write!(f, "at {mac} ")?;
        }
        if let Some(epoch) = self.tunnel_epoch {
            write!(f, "in tunnel epoch {epoch} ")?;
        }
        match self.vxlan_port {
            0 => f.write_str("without overlay"),
            port => write!(f, "with VXLAN port {port}"),
        }
    }
}
