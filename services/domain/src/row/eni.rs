//! The row of an ENI that Berth manages. It exists from when the ENI is planned until the cloud has
//! deleted it.

use crate::event::Writer;
use crate::id::*;
use crate::stored::stored;
use std::net::IpAddr;

stored! {
    /// An elastic network interface that Berth has created or is about to create. ENIs of other
    /// systems and the nodes' primary ENIs have no row.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Eni {
        /// Berth's own number for the ENI.
        pub number: EniNumber = 1,
        /// The cloud's ID of the ENI, or `None` until it has been created.
        pub id: Option<EniId> = 2,
        /// The ENI's MAC address, or `None` until it has been created.
        pub mac: Option<MacAddress> = 3,
        /// The node that the ENI belongs to. If that node has been removed, the ENI is being
        /// deleted. [`NO_NODE`] marks a detached ENI that keeps unused static addresses.
        pub node: NodeId = 4,
        pub vswitch: VSwitchId = 5,
        pub kind: EniKind = 6,
        /// The ENI's security groups, sorted.
        pub security_groups: Vec<SecurityGroup> = 7,
        /// The ENI's primary address, which cannot be removed from it.
        pub primary: IpAddr = 8,
        /// The ENI's stage in its life cycle.
        pub state: EniState = 9,
        /// Set if a detach call with an unknown outcome may still take effect and remove the ENI
        /// from an instance.
        pub late_detach: Option<LateDetach> = 40 => (hash_moves),
        /// The VLAN ID of a trunk member ENI. The cloud chooses a new one whenever the ENI is
        /// attached to a trunk.
        pub vlan: Option<u16> = 41 => unhashed,
        /// The ledger time at which the ENI was planned, or `None` if that was before cluster
        /// version 5.
        pub planned_at_ms: Option<u64> = 42 => late,
        /// True if the ENI's security groups come from a PodNetworking rule or a claim, so that it
        /// serves only pods that need those groups. Never set for a trunk member. See
        /// [`Eni::follows_pool`].
        pub has_own_groups: bool = 43 => (hash_own_groups),
        /// The instance that the ENI was attached to when the ledger last had it on a node. The ENI
        /// may still be attached there, so a cloud job may need to detach it.
        pub last_instance: Option<NodeIdentity> = 810 => (hash_last_instance),
    }
}

/// The placeholder node ID of an ENI that belongs to no node. Such an ENI is kept because it
/// carries static addresses. No real node has this ID.
pub const NO_NODE: NodeId = NodeId(0);

stored! {
    /// Records that an earlier cloud API call to detach the ENI may still take effect. If the ENI
    /// were attached to the same instance again too early, that delayed call could take it away
    /// from a running pod.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct LateDetach {
        /// The instance that the call detaches the ENI from, or `None` if it could be any instance.
        pub instance: Option<NodeIdentity> = 1,
        /// The ledger time until which the call may take effect.
        pub until_ms: u64 = 2,
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum EniKind {
    /// An ordinary ENI that carries pod addresses.
    Secondary,
    /// An ENI that carries pod addresses, and also the member ENIs of individual pods.
    Trunk,
    /// An ENI for a single pod, attached to its node's trunk ENI. It does not use one of the
    /// instance's ENI slots.
    Member,
}

/// The stage of an ENI in its life cycle. While a cloud job works on the ENI, the job's step has
/// the details.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum EniState {
    /// The ENI has yet to be created in the cloud.
    Planned,
    /// The ENI exists, but is not attached to its instance yet.
    Available,
    /// The ENI is attached to its instance.
    InUse,
    /// The ENI is being deleted, and gets no more addresses.
    Leaving,
    /// The ENI is detached. It is kept so that the cloud does not give its static addresses to
    /// anything else.
    Kept,
}

/// Hashes `late_detach` and `vlan`. Writes nothing if both are unset, so that rows from before
/// these fields existed keep their hash.
fn hash_moves(row: &Eni, to: &mut Writer<'_>) {
    if row.late_detach.is_some() || row.vlan.is_some() {
        to.put(&row.late_detach);
        to.put(&row.vlan);
    }
}

fn hash_own_groups(row: &Eni, to: &mut Writer<'_>) {
    if row.has_own_groups {
        to.no_text(43);
    }
}

fn hash_last_instance(row: &Eni, to: &mut Writer<'_>) {
    to.marked(81, &row.last_instance);
}

impl Eni {
    /// Returns true if the ENI's security groups are updated when those of its node's pool change.
    /// Other ENIs always keep their groups.
    pub fn follows_pool(&self) -> bool {
        self.kind != EniKind::Member && !self.has_own_groups
    }
}

// === impl EniKind ===

impl EniKind {
    /// All variants. The log stores a variant by its position here, so add new variants at the end.
    pub const ALL: [Self; 3] = [Self::Secondary, Self::Trunk, Self::Member];

    /// Returns the name for display, such as "secondary".
    pub fn name(self) -> &'static str {
        match self {
            Self::Secondary => "secondary",
            Self::Trunk => "trunk",
            Self::Member => "member",
        }
    }
}

// === impl EniState ===

impl EniState {
    /// All variants. The log stores a variant by its position here, so add new variants at the end.
    pub const ALL: [Self; 5] = [
        Self::Planned,
        Self::Available,
        Self::InUse,
        Self::Leaving,
        Self::Kept,
    ];

    /// Returns the name for display, such as "in use".
    pub fn name(self) -> &'static str {
        match self {
            Self::Planned => "planned",
            Self::Available => "available",
            Self::InUse => "in use",
            Self::Leaving => "leaving",
            Self::Kept => "kept",
        }
    }
}

// === impl LateDetach ===

impl LateDetach {
    /// Returns true if the delayed call could still detach the ENI from `instance` at the time
    /// `now_ms`.
    pub fn may_detach_from(&self, instance: &NodeIdentity, now_ms: u64) -> bool {
        now_ms < self.until_ms
            && self
                .instance
                .as_ref()
                .is_none_or(|affected| affected == instance)
    }
}
