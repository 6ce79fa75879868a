//! An ENI of ours, from the intent to make it until the cloud has forgotten it.

use crate::event::Writer;
use crate::id::*;
use crate::stored::stored;
use std::net::IpAddr;

stored! {
    /// An elastic network interface that Berth has made, or is about to make. Others', and nodes' primary ones, have no row.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Eni {
        /// Its number here.
        pub number: EniNumber = 1,
        /// As the cloud names it; none until it is made.
        pub id: Option<EniId> = 2,
        /// Its hardware address; none until it is made.
        pub mac: Option<MacAddress> = 3,
        /// For which node. The node may have been removed since: then the ENI is leaving. [`NO_NODE`] = it holds idle static addresses.
        pub node: NodeId = 4,
        pub vswitch: VSwitchId = 5,
        pub kind: EniKind = 6,
        /// Its security groups, sorted.
        pub security_groups: Vec<SecurityGroup> = 7,
        /// Its primary address, which the cloud never takes from it.
        pub primary: IpAddr = 8,
        /// How far it is.
        pub state: EniState = 9,
        /// A call that nobody heard the end of may still take it off a machine; none = there is none.
        pub late_detach: Option<LateDetach> = 40 => (hash_moves),
        /// Of a member its VLAN id on the trunk that it is on. The cloud chooses it anew on each trunk.
        pub vlan: Option<u16> = 41 => unhashed,
        /// When it was planned, ledger time; none = before cluster version 5.
        pub planned_at_ms: Option<u64> = 42 => late,
        /// Its groups are a PodNetworking's or a claim's, and it serves only pods that need them. Never set for a member; see [`Eni::follows_pool`].
        pub has_own_groups: bool = 43 => (hash_own_groups),
        /// The instance that it was on when it lost its node. A job may detach it from there.
        pub last_instance: Option<NodeIdentity> = 810 => (hash_last_instance),
    }
}

/// Of an ENI that is on nothing and kept for its claim: the node that it is for. No node ever has this id.
pub const NO_NODE: NodeId = NodeId(0);

stored! {
    /// Back on that machine before this is over, the ENI could be taken from a living pod.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct LateDetach {
        /// Which machine; none = any.
        pub instance: Option<NodeIdentity> = 1,
        /// Until this ledger time.
        pub until_ms: u64 = 2,
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum EniKind {
    /// It carries addresses.
    Secondary,
    /// It carries addresses, and ENIs of its own for single pods.
    Trunk,
    /// It is one pod's, and on its node's trunk. It takes no slot of the instance.
    Member,
}

/// How far an ENI is. The job that works on it says the rest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum EniState {
    /// It is to be made.
    Planned,
    /// It is made, and not on its instance yet.
    Available,
    /// It is on its instance.
    InUse,
    /// It is to go: nothing comes onto it any more.
    Leaving,
    /// It is on nothing, and its claim's: the cloud gives its addresses to nobody else.
    Kept,
}

/// Before ENIs could move nothing followed.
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
    /// Whether its security groups change with those of its node's pool. Other ENIs keep theirs for life.
    pub fn follows_pool(&self) -> bool {
        self.kind != EniKind::Member && !self.has_own_groups
    }
}

// === impl EniKind ===

impl EniKind {
    /// Every one. The log numbers them as they stand here: new ones come last.
    pub const ALL: [Self; 3] = [Self::Secondary, Self::Trunk, Self::Member];

    /// For people: "secondary".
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
    /// Every one. The log numbers them as they stand here: new ones come last.
    pub const ALL: [Self; 5] = [
        Self::Planned,
        Self::Available,
        Self::InUse,
        Self::Leaving,
        Self::Kept,
    ];

    /// For people: "in use".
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
    /// Whether it may still take the ENI off that machine.
    pub fn threatens(&self, instance: &NodeIdentity, now_ms: u64) -> bool {
        now_ms < self.until_ms && self.instance.as_ref().is_none_or(|of| of == instance)
    }
}
