//! How a vSwitch's pods meet hosts outside the cluster, and which vSwitches that leaves for ordinary pods.

use super::VSwitch;
use crate::address::NetworkKind;
use crate::event::Writer;
use crate::id::InterfaceName;
use crate::outcome::Refusal;
use crate::stored::stored;
use crate::version::{ClusterVersion, LOSSES};
use ipnet::IpNet;
use std::net::IpAddr;
use std::str::FromStr;
use std::sync::Arc;

stored! {
    /// A routed vSwitch's settings for masquerading and announcing. The default is none.
    #[derive(Clone, Debug, Default, PartialEq, Eq)]
    pub struct Outside {
        /// Whether outside hosts see the pod's node. None = no if the vSwitch is announced, and else as the conflist says.
        pub masquerade: Option<bool> = 1,
        /// Destinations that see the pod's own address in any case. Sorted in a row.
        pub exempt: Vec<IpNet> = 2,
        pub announce: Announce = 3,
        /// For [`Announce::Link`]; none = each node chooses.
        pub interface: Option<InterfaceName> = 4,
        /// The pods' packets leave through these, at most one of each family. Sorted in a row. From cluster version 8 on.
        pub routers: Vec<IpAddr> = 5 => late,
    }
}

/// How nodes tell the network where an address is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Announce {
    /// They do not.
    #[default]
    None,
    /// By ARP and neighbour discovery.
    Link,
    /// To their BGP peers.
    Bgp,
}

impl Announce {
    /// The log numbers them in this order, so new ones come last.
    pub const ALL: [Self; 3] = [Self::None, Self::Link, Self::Bgp];

    /// As the API spells it.
    pub fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Link => "link",
            Self::Bgp => "bgp",
        }
    }
}

impl FromStr for Announce {
    type Err = Refusal;

    fn from_str(text: &str) -> Result<Self, Refusal> {
        let text = text.trim();
        let is_meant = |one: &Self| text.is_empty() || one.name().eq_ignore_ascii_case(text);
        Self::ALL
            .into_iter()
            .find(is_meant)
            .ok_or_else(|| Refusal::Invalid {
                field: "outside.announce",
                reason: format!(
                    "\"{:.40}\" is not supported; use link (ARP and ND), bgp or none",
                    text.escape_debug().to_string()
                ),
            })
    }
}

impl Outside {
    /// Whether any setting differs from its default.
    pub fn is_set(&self) -> bool {
        *self != Self::default()
    }

    /// On the link or by BGP.
    pub fn is_announced(&self) -> bool {
        self.announce != Announce::None
    }

    pub(crate) fn needs_version_8(&self) -> bool {
        !self.routers.is_empty()
    }

    /// With a mark of its own, so that it cannot be taken for another late field.
    pub(crate) fn hash_if_set(&self, to: &mut Writer<'_>) {
        if self.is_set() {
            to.no_text(48);
            to.put(self);
        }
    }
}

impl VSwitch {
    /// Whether nodes keep its addresses warm. They route a warm address before anybody has probed it, which would cut off a host
    /// on the link that has it.
    pub fn is_kept_warm<'a>(
        &self,
        version: ClusterVersion,
        zone: impl IntoIterator<Item = &'a Arc<Self>>,
    ) -> bool {
        self.outside.announce != Announce::Link && !self.is_opt_in(version, zone)
    }

    /// Whether only pods that name it get its addresses. `zone` has all vSwitches that the node can use, this one included.
    ///
    /// Before cluster version 11 no row says it. It then holds for every announced vSwitch that does not look like the pod network.
    pub fn is_opt_in<'a>(
        &self,
        version: ClusterVersion,
        zone: impl IntoIterator<Item = &'a Arc<Self>>,
    ) -> bool {
        if version >= LOSSES {
            return self.auto_assign() == Some(false);
        }
        self.outside.is_announced() && zone.into_iter().any(|other| self.yields_to(other))
    }

    /// Whether the other vSwitch looks more like the pod network than this one, by limits, size and age.
    pub(crate) fn yields_to(&self, other: &Self) -> bool {
        let is_for_all = |row: &Self| {
            row.kind == NetworkKind::Routed && row.namespaces().is_empty() && !row.is_managed()
        };
        let is_rival =
            other.size() == self.size() && other.outside.announce != self.outside.announce;
        let comes_first = other.size() > self.size()
            || other.id < self.id && (is_rival || !other.outside.is_announced());
        is_for_all(other) && (!is_for_all(self) || comes_first)
    }

    /// The number of addresses in its smaller subnet.
    pub(crate) fn size(&self) -> Option<u128> {
        self.subnets().map(|subnet| subnet.size()).min()
    }
}
