//! How a subnet's pods meet hosts outside the cluster. Pure.

use std::net::IpAddr;

use ipnet::IpNet;

/// The settings of a subnet's vSwitch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outside {
    /// The vSwitch's name, for messages.
    pub vswitch: String,
    /// None = see [`Outside::masquerades`].
    pub masquerade: Option<bool>,
    /// Destinations that always see the pod's own address, in both families.
    pub exempt: Vec<IpNet>,
    pub announce: Announce,
    /// For [`Announce::Link`]. None = the interface whose network holds the subnet, or else the uplink.
    pub interface: Option<String>,
    /// The routers that the vSwitch names, at most one of each family.
    pub routers: Vec<IpAddr>,
}

/// How other hosts learn which node has an address.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Announce {
    #[default]
    None,
    /// By ARP and ND.
    Link,
    Bgp,
}

impl Outside {
    /// Whether some hosts are meant to see the pods' own addresses.
    pub(crate) fn is_routable(&self) -> bool {
        !self.masquerades(true) || !self.exempt.is_empty()
    }

    /// Whether outside hosts see the pod's node. `ip_masq`: what the pod's conflist says.
    pub fn masquerades(&self, ip_masq: bool) -> bool {
        self.masquerade
            .unwrap_or(ip_masq && self.announce == Announce::None)
    }
}
