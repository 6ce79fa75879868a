//! A vSwitch's settings for traffic to and from hosts outside the cluster. This module also decides
//! which vSwitches serve pods that do not request a specific one.

use super::VSwitch;
use crate::address::NetworkKind;
use crate::event::Writer;
use crate::id::InterfaceName;
use crate::legacy;
use crate::outcome::Refusal;
use crate::stored::stored;
use crate::version::ClusterVersion;
use ipnet::IpNet;
use std::net::IpAddr;
use std::str::FromStr;
use std::sync::Arc;

stored! {
    /// A routed vSwitch's settings for masquerading and for announcing pod addresses. By default,
    /// nothing is set.
    #[derive(Clone, Debug, Default, PartialEq, Eq)]
    pub struct Outside {
        /// Whether traffic that leaves the cluster is masqueraded to the node's address. If `None`,
        /// traffic is not masqueraded when `announce` is set. Otherwise the CNI configuration
        /// decides.
        pub masquerade: Option<bool> = 1,
        /// The destinations for which traffic is never masqueraded. The ledger stores them sorted.
        pub exempt: Vec<IpNet> = 2,
        pub announce: Announce = 3,
        /// The node interface on which [`Announce::Link`] announces addresses. If `None`, each node
        /// chooses it.
        pub interface: Option<InterfaceName> = 4,
        /// The routers through which the pods' packets leave, at most one for each IP family. The
        /// ledger stores them sorted.
        pub routers: Vec<IpAddr> = 5 => late,
    }
}

/// How nodes announce their pods' addresses to the surrounding network.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Announce {
    /// The addresses are not announced.
    #[default]
    None,
    /// The addresses are announced on the local link, by ARP and neighbour discovery.
    Link,
    /// The addresses are announced to the nodes' BGP peers.
    Bgp,
}

impl Announce {
    /// All variants. The log stores a variant by its position here, so add new variants at the end.
    pub const ALL: [Self; 3] = [Self::None, Self::Link, Self::Bgp];

    /// Returns the name that the API uses.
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
        let is_meant =
            |candidate: &Self| text.is_empty() || candidate.name().eq_ignore_ascii_case(text);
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
    /// Returns true if any setting differs from its default.
    pub fn is_set(&self) -> bool {
        *self != Self::default()
    }

    /// Returns true if the addresses are announced, either on the link or by BGP.
    pub fn is_announced(&self) -> bool {
        self.announce != Announce::None
    }

    /// Hashes the settings unless they are the default, with a marker byte that distinguishes them
    /// from the other optional fields.
    pub(crate) fn hash_if_set(&self, to: &mut Writer<'_>) {
        if self.is_set() {
            to.no_text(48);
            to.put(self);
        }
    }
}

impl VSwitch {
    /// Returns true if nodes may pre-allocate (keep warm) addresses of this vSwitch.
    ///
    /// That is not allowed in two cases:
    /// - Pods must request the vSwitch explicitly.
    /// - The addresses are announced on the link. A node adds a route for a warm address without
    ///   probing it first. That route would cut off any host on the link that already has the
    ///   address.
    pub fn is_kept_warm<'a>(
        &self,
        version: ClusterVersion,
        zone: impl IntoIterator<Item = &'a Arc<Self>>,
    ) -> bool {
        self.outside.announce != Announce::Link && !self.is_opt_in(version, zone)
    }

    /// Returns true if a pod gets addresses from this vSwitch only when it requests the vSwitch
    /// explicitly. `zone` lists all vSwitches that the node can use, including this one.
    pub fn is_opt_in<'a>(
        &self,
        version: ClusterVersion,
        zone: impl IntoIterator<Item = &'a Arc<Self>>,
    ) -> bool {
        if legacy::infers_auto_assign(version) {
            return legacy::is_inferred_opt_in(self, zone);
        }
        self.auto_assign() == Some(false)
    }

    /// Returns true if `other` is more likely than this vSwitch to be the main pod network, judging
    /// by their restrictions, size and age.
    pub(crate) fn is_outranked_by(&self, other: &Self) -> bool {
        let is_for_all = |row: &Self| {
            row.kind == NetworkKind::Routed && row.namespaces().is_empty() && !row.is_managed()
        };
        let is_rival =
            other.size() == self.size() && other.outside.announce != self.outside.announce;
        let comes_first = other.size() > self.size()
            || other.id < self.id && (is_rival || !other.outside.is_announced());
        is_for_all(other) && (!is_for_all(self) || comes_first)
    }

    /// Returns the number of addresses in the vSwitch. With dual stack, the smaller subnet counts.
    pub(crate) fn size(&self) -> Option<u128> {
        self.subnets().map(|subnet| subnet.size()).min()
    }
}
