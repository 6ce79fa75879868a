//! An elastic network interface (ENI), as the cloud API describes it.

use crate::id::*;
use ipnet::IpNet;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// A resource's tags, as a map from key to value.
pub type Tags = BTreeMap<String, String>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Eni {
    pub id: EniId,
    /// The ENI's MAC address, in the cloud's format.
    pub mac: String,
    pub kind: EniKind,
    /// The ENI's current state, such as attaching or in use.
    pub status: EniStatus,
    pub vpc: Option<VpcId>,
    pub vswitch: CloudVSwitchId,
    pub zone: ZoneId,
    /// The instance that the ENI is attached to, or was last attached to.
    pub attachment: Option<EniAttachment>,
    /// The ENI's primary IPv4 address.
    pub primary: Ipv4Addr,
    /// The secondary IPv4 addresses, in the order in which the cloud lists them.
    pub secondary: Vec<Ipv4Addr>,
    /// The ENI's IPv6 addresses.
    pub ipv6: Vec<Ipv6Addr>,
    /// The IP prefixes that are assigned to the ENI in addition to its addresses. Berth never
    /// assigns any.
    pub prefixes: Vec<IpNet>,
    /// Maps each private address that has an elastic IP (EIP) to that public address.
    pub eips: BTreeMap<IpAddr, String>,
    pub security_groups: Vec<SecurityGroupId>,
    pub tags: Tags,
    /// The ENI's description, which may be empty.
    pub description: String,
    /// Whether the ENI is deleted together with its instance, or `None` if the cloud did not report
    /// that.
    pub delete_on_release: Option<bool>,
    /// The ENI's creation time in seconds since 1970, or `None` if the cloud did not report it.
    pub created_at_s: Option<u64>,
}

/// The readable fields of an ENI that Berth could not manage, such as one without an IPv4 address.
/// Such an ENI still takes addresses in its vSwitch, and a slot on its instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartialEni {
    /// The ENI's ID, which is empty if the cloud did not report it.
    pub id: String,
    /// A message that names the missing or invalid field.
    pub flaw: String,
    pub kind: EniKind,
    pub status: EniStatus,
    pub attachment: Option<EniAttachment>,
    pub addresses: BTreeSet<IpAddr>,
    pub prefixes: Vec<IpNet>,
    pub tags: Tags,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EniAttachment {
    pub instance: InstanceId,
    /// The trunk ENI that this ENI is a member of, if any.
    pub trunk: Option<EniId>,
    /// The VLAN ID on the trunk, if the ENI is a trunk member.
    pub vlan: Option<u16>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum EniKind {
    /// The instance's own ENI, which Berth never changes.
    Primary,
    /// An additional ENI that can be attached to an instance.
    Secondary,
    /// An additional ENI that carries the traffic of member ENIs.
    Trunk,
    /// An ENI that is attached to a trunk ENI.
    Member,
    /// A kind that Berth does not recognize. Its addresses count as taken, and Berth never changes
    /// it.
    Other,
}

/// The state of an ENI in its life cycle.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum EniStatus {
    /// The ENI is being created.
    Creating,
    /// The ENI exists, and is not attached.
    Available,
    /// The ENI is being attached to an instance.
    Attaching,
    /// The ENI is attached to an instance.
    InUse,
    /// The ENI is being detached from an instance.
    Detaching,
    /// The ENI is being deleted.
    Deleting,
    /// A state that Berth does not recognize. The ENI's addresses count as taken.
    Other,
}

// === impl Eni ===

impl Eni {
    /// Returns all of the ENI's IPv4 and IPv6 addresses, starting with the primary one.
    pub fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        let ipv4 = std::iter::once(self.primary).chain(self.secondary.iter().copied());
        let ipv6 = self.ipv6.iter().copied();
        ipv4.map(IpAddr::V4).chain(ipv6.map(IpAddr::V6))
    }
}

// === impl EniKind ===

impl EniKind {
    /// Returns the kind's name in the cloud API.
    pub fn name(self) -> &'static str {
        match self {
            Self::Primary => "Primary",
            Self::Secondary => "Secondary",
            Self::Trunk => "Trunk",
            Self::Member => "Member",
            Self::Other => "Other",
        }
    }

    /// Parses a kind's name in the cloud API. Returns `None` for an unknown name, and never
    /// `Other`.
    pub fn named(name: &str) -> Option<Self> {
        let all = [Self::Primary, Self::Secondary, Self::Trunk, Self::Member];
        all.into_iter().find(|kind| kind.name() == name)
    }
}

// === impl EniStatus ===

impl EniStatus {
    /// All states that the cloud API has a name for, which excludes `Other`.
    pub const ALL: [Self; 6] = [
        Self::Creating,
        Self::Available,
        Self::Attaching,
        Self::InUse,
        Self::Detaching,
        Self::Deleting,
    ];

    /// Returns the state's name in the cloud API.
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

    /// Parses a state's name in the cloud API. Returns `None` for an unknown name, and never
    /// `Other`.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|status| status.name() == name)
    }
}
