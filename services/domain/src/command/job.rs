//! Commands that start cloud jobs and report the result of each step.

use crate::apply::JOB_ADDRESSES_MAX;
use crate::id::*;
use crate::row::{Cause, EniKind, Step};
use crate::stored::stored;
use std::net::IpAddr;

stored! {
    /// Starts a cloud job for a node. Refused with `Taken` if an address is not in the state that
    /// the plan requires.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct BeginJob {
        pub node: NodeId = 1,
        pub plan: Plan = flat,
    }
}

stored! {
    /// The change that a new cloud job should make. Every address is given explicitly, so that the
    /// cloud never picks one itself.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub enum Plan {
        /// Create an ENI with these available addresses, at most ten of each IP family. The first
        /// must be IPv4, and becomes the primary address. With dual stack, there must be equally
        /// many of each family.
        ///
        /// A trunk member gets only one address of each family, and its node needs an attached
        /// trunk ENI.
        CreateEni {
            /// The vSwitch in which to create the ENI. It must be in the node's zone.
            vswitch: VSwitchId = 1,
            kind: EniKind = 2,
            /// The ENI's security groups, from 1 to 10.
            security_groups: Vec<SecurityGroup> = 3,
            /// The ENI's addresses, with IPv4 first.
            addresses: Vec<IpAddr> = 4,
            /// True if the security groups come from a PodNetworking rule or a claim, rather than
            /// from the node pool.
            has_own_groups: bool = 5 => late,
        } = 2 hashed 0,
        /// Add these available addresses to an existing ENI. The limit is ten of each IP family, or
        /// fifty if all are IPv4.
        Assign {
            /// The ENI that gets the addresses.
            eni: EniNumber = 1,
            /// The addresses to add, with IPv4 first. With dual stack, there must be equally many
            /// of each family.
            addresses: Vec<IpAddr> = 2,
        } = 3 hashed 1,
        /// Remove these unused addresses from an ENI. The limit is ten of each IP family, and the
        /// primary address cannot be removed.
        Unassign {
            /// The ENI that loses the addresses.
            eni: EniNumber = 1,
            /// The addresses to remove, with IPv4 first.
            addresses: Vec<IpAddr> = 2,
        } = 4 hashed 2,
        /// Take a claim's addresses away from a pod that was deleted in Kubernetes, but whose node
        /// has not sent the DEL. The job removes the addresses from their ENI. If the ENI belongs
        /// to that pod alone, the job deletes it.
        TakeOver {
            /// The claim whose addresses leave the ENI.
            claim: ClaimId = 1,
            /// The generation of the allocation to release. The job is refused if the claim has a
            /// newer allocation.
            generation: Generation = 2,
        } = 6 hashed 4,
        /// Move a claim's dedicated ENI to this node. The ENI may be on another node or detached.
        /// The node must be in the same zone, and have a free slot.
        MoveEni {
            /// The ENI that moves.
            eni: EniNumber = 1,
            /// Set if a deleted pod still has the ENI, because its node has not sent the DEL. The
            /// value is the generation of that pod's allocation, which is then released.
            holder: Option<Generation> = 2,
        } = 40 hashed 40,
        /// Detach an ENI that no pod uses, and keep it with its addresses. Before cluster version
        /// 10, this works only for an ENI that is dedicated to one claim.
        ///
        /// The ledger may show an ENI as detached although the cloud has it on some instance. In
        /// that case, start the job for the node [`crate::row::NO_NODE`].
        KeepEni {
            /// The ENI to keep.
            eni: EniNumber,
        } = 41 hashed 41,
        /// Delete an ENI whose addresses are all unused. A trunk ENI is deleted only if `trunk_too`
        /// is set, because pods may need it for their member ENIs. To delete a detached ENI, start
        /// the job for the node [`crate::row::NO_NODE`].
        DeleteEni {
            /// The ENI to delete.
            eni: EniNumber = 1,
            /// Allows deleting a trunk ENI. It is set if an administrator requested the deletion,
            /// the node is drained, or the ENI is detached.
            trunk_too: bool = 2,
        } = 5 hashed 3,
    }
}

stored! {
    /// Reports the result of a cloud job's step. Refused without effect if the job is no longer at
    /// this step and attempt.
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
    /// The result of a cloud job's step. It can come from the call's own response or from a later
    /// query of the cloud.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub enum Report {
        /// The ENI was created.
        Created {
            /// The cloud's ID of the new ENI.
            eni: EniId = 1,
            /// The new ENI's MAC address.
            mac: MacAddress = 2,
            /// The job's addresses that are on the new ENI. They must include the primary address.
            addresses: Vec<IpAddr> = 3,
        } = 4 hashed 0,
        /// The cloud accepted the call. A later query will show its effect.
        Accepted = 5 hashed 1,
        /// The ENI is attached to its instance.
        Attached = 6 hashed 2,
        /// The member ENI is attached to its node's trunk ENI.
        AttachedToTrunk {
            /// The VLAN ID that the cloud chose.
            vlan: u16,
        } = 40 hashed 40,
        /// The cloud has added these addresses to the ENI. The job's other addresses of the same IP
        /// family are not on it.
        Assigned {
            /// The addresses that are on the ENI now.
            addresses: Vec<IpAddr> = 1,
        } = 7 hashed 3,
        /// None of the job's addresses is on the ENI.
        Unassigned = 8 hashed 4,
        /// The ENI is not attached to any instance.
        Detached = 9 hashed 5,
        /// The ENI no longer exists.
        Deleted = 10 hashed 6,
        /// The cloud refused the call.
        ///
        /// An earlier call of the same step might have succeeded, so the cloud is queried after a
        /// refusal. This report means that the query showed no effect. Otherwise the report is
        /// [`Report::Created`] or [`Report::Assigned`].
        Refused {
            /// Why the call failed.
            cause: Cause = 1,
            /// The job's addresses that something else in the cloud uses.
            foreign: Vec<IpAddr> = 2,
            /// The cloud resource that has taken an address of the job's claim, if any.
            owner: Option<Owner> = 40 => bare,
        } = 11 hashed 7,
        /// It is unknown whether the step's call took effect.
        Unknown = 12 hashed 8,
    }
}

stored! {
    /// Records that something outside Berth has started or stopped using addresses. Such addresses
    /// are called foreign. Entries of `come` are skipped unless they are free, and entries of
    /// `gone` are skipped unless they are foreign.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct NoteForeign {
        /// The vSwitch that the addresses belong to.
        pub vswitch: VSwitchId = 1,
        /// The addresses that something outside Berth now uses.
        pub come: Vec<IpAddr> = 2,
        /// The addresses that are no longer used outside Berth.
        pub gone: Vec<IpAddr> = 3,
    }
}

impl Plan {
    /// The maximum number of addresses in one `Assign` job if all are IPv4. It applies from cluster
    /// version 8 on.
    pub const ASSIGN_IPV4_MAX: usize = 50;

    /// Returns true if the addresses exceed the usual limit for a job, but are all IPv4 and within
    /// [`Self::ASSIGN_IPV4_MAX`].
    pub(crate) fn is_large_assign(addresses: &[IpAddr]) -> bool {
        (JOB_ADDRESSES_MAX + 1..=Self::ASSIGN_IPV4_MAX).contains(&addresses.len())
            && addresses.iter().all(IpAddr::is_ipv4)
    }
}

// === impl Report ===

impl Report {
    /// Returns the VLAN ID if the report is that an ENI was attached to a trunk.
    pub fn vlan(&self) -> Option<u16> {
        match self {
            Self::AttachedToTrunk { vlan } => Some(*vlan),
            _ => None,
        }
    }

    /// Returns the name for display, such as "created".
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
