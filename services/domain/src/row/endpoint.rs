//! Where other nodes send the packets for a node's pods.

use crate::event::Writer;
use crate::id::{MacAddress, Revision};
use crate::outcome::Refusal;
use crate::stored::stored;
use ipnet::IpNet;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr};

stored! {
    /// A node's own addresses, and the port of its overlay.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct NodeEndpoint {
        /// At most one of each family. Tunnels use the first.
        pub addresses: Vec<IpAddr> = 1,
        /// UDP; 0 = the node has no overlay.
        pub vxlan_port: u16 = 2,
        /// The networks that the node is attached to. From cluster version 7 on.
        pub networks: Vec<IpNet> = 3 => late,
        /// Of its links to them, so that other nodes do not take it for a stranger. From cluster version 8 on.
        pub macs: Vec<MacAddress> = 4 => (hash_macs),
        /// Set if another machine may have had the first address. It gives the node's tunnel a MAC of its own, and of two nodes with
        /// one address, the one with the higher epoch gets the packets. From cluster version 11 on.
        pub tunnel_epoch: Option<Revision> = 5 => (hash_tunnel_epoch),
    }
}

/// With a mark of its own, so that they cannot be taken for the networks.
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
    /// Refuses an endpoint to which other nodes could not send.
    pub fn check(&self) -> Result<(), Refusal> {
        let is_no_host = |address: &&IpAddr| {
            address.is_unspecified() || address.is_multicast() || **address == Ipv4Addr::BROADCAST
        };
        let ipv4 = self.addresses.iter().filter(|one| one.is_ipv4()).count();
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
