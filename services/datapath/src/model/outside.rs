//! The settings that control how a subnet's pods communicate with hosts outside the cluster. This
//! module does no I/O.

use std::net::IpAddr;

use ipnet::IpNet;

/// The settings of a subnet's vSwitch for traffic with hosts outside the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outside {
    /// The vSwitch's name, for use in messages.
    pub vswitch: String,
    /// Whether to masquerade traffic to outside hosts. If it is `None`, [`Outside::masquerades`]
    /// chooses a default.
    pub masquerade: Option<bool>,
    /// The IPv4 and IPv6 destinations for which the pods' traffic is never masqueraded.
    pub exempt: Vec<IpNet>,
    pub announce: Announce,
    /// The interface on which to announce addresses with [`Announce::Link`]. If it is `None`, Berth
    /// uses the interface whose network contains the subnet, or else the uplink.
    pub interface: Option<String>,
    /// The routers configured for the vSwitch: at most one IPv4 and one IPv6 address.
    pub routers: Vec<IpAddr>,
}

/// How hosts outside the cluster learn which node has a pod's address.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Announce {
    #[default]
    None,
    /// The node replies to ARP and ND requests for the address.
    Link,
    Bgp,
}

impl Outside {
    /// Returns true if at least some outside hosts are meant to see the pods' own addresses.
    pub(crate) fn is_routable(&self) -> bool {
        !self.masquerades(true) || !self.exempt.is_empty()
    }

    /// Returns true if the pods' traffic to outside hosts is masqueraded to the node's address.
    /// `ip_masq` is the `ipMasq` setting in the pod's CNI configuration.
    pub fn masquerades(&self, ip_masq: bool) -> bool {
        self.masquerade
            .unwrap_or(ip_masq && self.announce == Announce::None)
    }
}
