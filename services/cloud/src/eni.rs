//! An elastic network interface as the cloud shows it.

use crate::id::*;
use ipnet::IpNet;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Tags by key.
pub type Tags = BTreeMap<String, String>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Eni {
    pub id: EniId,
    /// Its hardware address, as the cloud writes it.
    pub mac: String,
    pub kind: EniKind,
    /// How far it is.
    pub status: EniStatus,
    pub vpc: Option<VpcId>,
    pub vswitch: CloudVSwitchId,
    pub zone: ZoneId,
    /// What it is on, or was last.
    pub attachment: Option<EniAttachment>,
    /// Its primary address.
    pub primary: Ipv4Addr,
    /// The others, without the primary, as the cloud lists them.
    pub secondary: Vec<Ipv4Addr>,
    /// Its IPv6 addresses.
    pub ipv6: Vec<Ipv6Addr>,
    /// Whole blocks that it has besides. Berth assigns none.
    pub prefixes: Vec<IpNet>,
    /// The public addresses that are bound to it, by private address.
    pub eips: BTreeMap<IpAddr, String>,
    pub security_groups: Vec<SecurityGroupId>,
    pub tags: Tags,
    /// May be empty.
    pub description: String,
    /// Whether it is deleted with its instance; none = the cloud did not say.
    pub delete_on_release: Option<bool>,
    /// When it was made, s since 1970; none = the cloud did not say.
    pub created_at_s: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EniAttachment {
    pub instance: InstanceId,
    /// The trunk that it is a member of.
    pub trunk: Option<EniId>,
    /// Of a member, its VLAN id in the trunk.
    pub vlan: Option<u16>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum EniKind {
    /// The instance's own; never touched.
    Primary,
    /// Attached to an instance.
    Secondary,
    /// Attached to an instance, and carries members.
    Trunk,
    /// Attached to a trunk.
    Member,
    /// A kind that is not known here: its addresses count as taken, and it is never touched.
    Other,
}

/// How far an ENI is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum EniStatus {
    /// Being made.
    Creating,
    /// On nothing.
    Available,
    /// On its way onto an instance.
    Attaching,
    /// On an instance.
    InUse,
    /// On its way off an instance.
    Detaching,
    /// On its way out.
    Deleting,
    /// A state that is not known here: its addresses count as taken, and it is never touched.
    Other,
}

// === impl Eni ===

impl Eni {
    /// All its addresses, the primary one first.
    pub fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        let ipv4 = std::iter::once(self.primary).chain(self.secondary.iter().copied());
        let ipv6 = self.ipv6.iter().copied();
        ipv4.map(IpAddr::V4).chain(ipv6.map(IpAddr::V6))
    }
}

// === impl EniKind ===

impl EniKind {
    /// As the wire has it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Primary => "Primary",
            Self::Secondary => "Secondary",
            Self::Trunk => "Trunk",
            Self::Member => "Member",
            Self::Other => "Other",
        }
    }

    /// The kind of that name; `Other` has none.
    pub fn named(name: &str) -> Option<Self> {
        let all = [Self::Primary, Self::Secondary, Self::Trunk, Self::Member];
        all.into_iter().find(|kind| kind.name() == name)
    }
}

// === impl EniStatus ===

impl EniStatus {
    /// Every one that has a name on the wire.
    pub const ALL: [Self; 6] = [
        Self::Creating,
        Self::Available,
        Self::Attaching,
        Self::InUse,
        Self::Detaching,
        Self::Deleting,
    ];

    /// As the wire has it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Creating => "Creating",
            Self::Available => "Available",
            Self::Attaching => "Attaching",
            Self::InUse => "InUse",
            Self::Detaching => "Detaching",
            Self::Deleting => "Deleting",
            Self::Other => "Other",
        }
    }

    /// The state of that name; `Other` has none.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|status| status.name() == name)
    }
}
