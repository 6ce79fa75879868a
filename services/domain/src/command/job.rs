//! Jobs of cloud calls: their begin, and what came of each step.

use crate::apply::JOB_ADDRESSES_MAX;
use crate::id::*;
use crate::row::{Cause, EniKind, Step};
use crate::stored::stored;
use std::net::IpAddr;

stored! {
    /// See [`super::Command::BeginJob`]. Refused as `Taken` if an address is not what the plan needs it to be.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct BeginJob {
        pub node: NodeId = 1,
        pub plan: Plan = flat,
    }
}

stored! {
    /// What is to be done. Every address is named: what the cloud would pick nobody has decided.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub enum Plan {
        /// A new ENI with these addresses, which are free. The first is its primary one, an IPv4; at most ten of each family, as many
        /// IPv6 as IPv4 where the vSwitch has both. A member has one of each at most, and its node a trunk that is in use.
        CreateEni {
            /// From which vSwitch; of the node's zone.
            vswitch: VSwitchId = 1,
            kind: EniKind = 2,
            /// One at least, ten at most.
            security_groups: Vec<SecurityGroup> = 3,
            /// IPv4 first.
            addresses: Vec<IpAddr> = 4,
            /// See [`crate::row::Eni::has_own_groups`].
            has_own_groups: bool = 5 => late,
        } = 2 hashed 0,
        /// These addresses, which are free, go onto an ENI that is in use; at most ten of each family, or fifty if all are IPv4.
        Assign {
            /// The ENI that gets the addresses.
            eni: EniNumber = 1,
            /// IPv4 first; as many IPv6 as IPv4 where the vSwitch has both.
            addresses: Vec<IpAddr> = 2,
        } = 3 hashed 1,
        /// These addresses, which are idle on that ENI, leave it; at most ten of each family, not the primary one.
        Unassign {
            /// The ENI that loses the addresses.
            eni: EniNumber = 1,
            /// IPv4 first.
            addresses: Vec<IpAddr> = 2,
        } = 4 hashed 2,
        /// A claim's addresses leave the ENI of their holder, which ends: its pod is deleted, and its node does not say so. An ENI of its own goes.
        TakeOver {
            /// The claim whose addresses leave the ENI.
            claim: ClaimId = 1,
            /// The bind that is ended. Refused if another one has followed.
            generation: Generation = 2,
        } = 6 hashed 4,
        /// An ENI that a claim has for itself comes to this node, from another one or from nowhere. Of the same zone, and with a slot for it.
        MoveEni {
            /// The ENI that moves.
            eni: EniNumber = 1,
            /// The bind that it is taken from, which ends: its pod is deleted, and its node does not say so. None = nobody lives there.
            holder: Option<Generation> = 2,
        } = 40 hashed 40,
        /// An ENI without pods leaves its node, and keeps its addresses; before cluster version 10 only a claim's own. Asked for with
        /// [`crate::row::NO_NODE`]: it is on nothing, but the cloud has it on some machine.
        KeepEni {
            /// The ENI to keep.
            eni: EniNumber,
        } = 41 hashed 41,
        /// An ENI on which everything is idle, or held, goes. A trunk only with `trunk_too`: pods may have ENIs of their own in it. One that is
        /// on nothing is asked for with [`crate::row::NO_NODE`].
        DeleteEni {
            /// The ENI to delete.
            eni: EniNumber = 1,
            /// An administrator has asked, its node is drained, or it is on no node.
            trunk_too: bool = 2,
        } = 5 hashed 3,
    }
}

stored! {
    /// See [`super::Command::AdvanceJob`]. Of another step or attempt than the job's it is refused and changes nothing.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct AdvanceJob {
        /// The job that the report is about.
        pub job: JobId = 1,
        pub step: Step = 2,
        pub attempt: u32 = 3,
        pub report: Report = flat,
    }
}

stored! {
    /// What came of a step. What a look at the cloud shows counts as much as a call's own answer.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub enum Report {
        /// The ENI is made, with these addresses.
        Created {
            /// As the cloud names it.
            eni: EniId = 1,
            /// Its hardware address.
            mac: MacAddress = 2,
            /// Of the job's addresses, those that are on it; the primary one is.
            addresses: Vec<IpAddr> = 3,
        } = 4 hashed 0,
        /// The cloud has taken the call; a look will show its effect.
        Accepted = 5 hashed 1,
        /// The ENI is on its instance.
        Attached = 6 hashed 2,
        /// The ENI is on its node's trunk.
        AttachedToTrunk {
            /// With this VLAN id.
            vlan: u16,
        } = 40 hashed 40,
        /// Of the job's addresses of the step's family, these are on the ENI now, and the others are not.
        Assigned {
            /// The addresses that are on the ENI now.
            addresses: Vec<IpAddr> = 1,
        } = 7 hashed 3,
        /// None of the job's addresses is on the ENI.
        Unassigned = 8 hashed 4,
        /// The ENI is on nothing.
        Detached = 9 hashed 5,
        /// The ENI is not there.
        Deleted = 10 hashed 6,
        /// The call was certainly not done, nor was an earlier one of this step whose end was not known: of that a look was taken after
        /// the refusal. What it had brought is said with [`Report::Created`] or [`Report::Assigned`] instead.
        Refused {
            /// Why the call was not done.
            cause: Cause = 1,
            /// Of the job's addresses, those that are somebody else's.
            foreign: Vec<IpAddr> = 2,
            /// Who has an address of the claim that the job is for; none = nobody, or it is for no claim.
            owner: Option<Owner> = 40 => bare,
        } = 11 hashed 7,
        /// Nobody knows how a call of this step ended.
        Unknown = 12 hashed 8,
    }
}

stored! {
    /// See [`super::Command::NoteForeign`]. What is not free, or not foreign, is left alone.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct NoteForeign {
        /// The vSwitch that the addresses belong to.
        pub vswitch: VSwitchId = 1,
        /// Somebody else has them.
        pub come: Vec<IpAddr> = 2,
        /// Nobody has them any more.
        pub gone: Vec<IpAddr> = 3,
    }
}

impl Plan {
    /// Addresses that one `Assign` brings at most, if all are IPv4. From cluster version 8 on.
    pub const ASSIGN_IPV4_MAX: usize = 50;

    /// Whether they are too many for any other job, but not for an `Assign`.
    pub(crate) fn is_large_assign(addresses: &[IpAddr]) -> bool {
        (JOB_ADDRESSES_MAX + 1..=Self::ASSIGN_IPV4_MAX).contains(&addresses.len())
            && addresses.iter().all(IpAddr::is_ipv4)
    }
}

// === impl Report ===

impl Report {
    /// The VLAN id of an ENI that has come onto a trunk.
    pub fn vlan(&self) -> Option<u16> {
        match self {
            Self::AttachedToTrunk { vlan } => Some(*vlan),
            _ => None,
        }
    }

    /// For people: "created".
    pub fn name(&self) -> &'static str {
        match self {
            Self::Created { .. } => "created",
            Self::Accepted => "accepted",
            Self::Attached => "attached",
            Self::AttachedToTrunk { .. } => "attached-to-trunk",
            Self::Assigned { .. } => "assigned",
            Self::Unassigned => "unassigned",
            Self::Detached => "detached",
            Self::Deleted => "deleted",
            Self::Refused { .. } => "refused",
            Self::Unknown => "unknown",
        }
    }
}
