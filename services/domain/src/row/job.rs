//! Cloud jobs. A job is a series of cloud API calls for one ENI, made one step at a time. Each step
//! is recorded in the ledger before its call is made. The call's result is recorded before the next
//! step begins.

use crate::event::Writer;
use crate::id::*;
use crate::stored::stored;
use std::fmt;
use std::net::IpAddr;

/// How long a cloud API call with an unknown outcome may still take effect. The cloud accepts a
/// request's signature for 15 minutes, and clocks may differ by another minute.
pub const CALL_LIFE_MS: u64 = 16 * 60_000;

stored! {
    /// A cloud job: a change to an ENI that has started and is not finished yet.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Job {
        /// The id by which reports and addresses refer to the job.
        pub id: JobId = 1,
        /// The node that the job works for. If that node has been removed, the ENI is being
        /// deleted.
        pub node: NodeId = 2,
        /// The vSwitch that the job's addresses belong to.
        pub vswitch: VSwitchId = 3,
        pub eni: EniNumber = 4,
        pub work: Work = 5 => (hash_work),
        /// The addresses that the job still has to add or remove, sorted with IPv4 first. Either
        /// all are in the state `Reserved`, or all are in the state `Releasing`.
        pub addresses: Vec<IpAddr> = 6,
        pub step: Step = 7,
        /// How often the current step was restarted with a new call. It is part of the call's
        /// idempotency token.
        pub attempt: u32 = 8,
        /// The ledger time at which the job started.
        pub began_ms: u64 = 9,
        /// The ledger time at which the current step started.
        pub step_since_ms: u64 = 10,
        /// Set if one of the job's calls has an unknown outcome, for example after a timeout. That
        /// call may still take effect until this ledger time.
        pub doubt_until_ms: Option<u64> = 11,
        /// Why the last call failed, or `None` if no call of this step has failed.
        pub trouble: Option<Cause> = 12,
        /// The claim whose addresses the job moves, or the first of several. `None` if it moves no
        /// static addresses.
        pub claim: Option<ClaimId> = 13 => (hash_claim),
        /// Static addresses that the job has finished removing from its ENI, while an earlier call
        /// to remove them may still take effect. They must not return to this ENI yet, because that
        /// call could remove them again. They can safely move to any other ENI.
        pub left: Vec<IpAddr> = 14 => unhashed,
        /// The node that the job detaches the ENI from. `None` once the ENI is detached, or if
        /// there is no such node or it is unknown.
        pub from: Option<Origin> = 40 => bare,
        /// Makes the idempotency tokens of this job's calls unique. Another cluster, or an earlier
        /// cluster with the same name, may have a job with the same ID. It is 0 for jobs that
        /// started before cluster version 5.
        pub nonce: u64 = (fixed 160) => unhashed,
    }
}

stored! {
    /// The node that a moving ENI is being detached from. The ENI uses one of that node's slots
    /// until it is detached.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Origin {
        /// The node's ID. The node may be removed while the job runs.
        pub node: NodeId = 1,
        /// The cloud's ID of the node's instance.
        pub instance: NodeIdentity = 2,
    }
}

/// The kind of change that a cloud job makes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Work {
    /// Create an ENI with some addresses, and attach it.
    CreateEni,
    /// Add addresses to an ENI.
    Assign,
    /// Remove addresses from an ENI.
    Unassign,
    /// Detach an ENI, and delete it together with its addresses.
    DeleteEni,
    /// Detach an ENI with its addresses, and then attach it to another node or keep it detached.
    MoveEni,
}

/// A step of a cloud job. It either makes one cloud API call, or polls the cloud until an earlier
/// call has taken effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Step {
    /// Call the cloud to create the ENI.
    Create,
    /// Call the cloud to attach the ENI.
    Attach,
    /// Poll until the ENI is attached to the instance.
    AwaitAttached,
    /// Call the cloud to add the IPv4 addresses to the ENI.
    AssignIpv4,
    /// Call the cloud to add the IPv6 addresses to the ENI.
    AssignIpv6,
    /// Call the cloud to remove the IPv4 addresses from the ENI.
    UnassignIpv4,
    /// Call the cloud to remove the IPv6 addresses from the ENI.
    UnassignIpv6,
    /// Poll until none of the job's addresses is on the ENI.
    AwaitUnassigned,
    /// Call the cloud to detach the ENI.
    Detach,
    /// Poll until the ENI is detached.
    AwaitDetached,
    /// Call the cloud to delete the ENI.
    Delete,
    /// Poll until the ENI no longer exists.
    AwaitDeleted,
}

/// Why a cloud API call failed. Errors are distinguished only as far as that affects what Berth
/// does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Cause {
    /// It is unknown whether the call took effect.
    Unknown,
    /// Something else in the cloud already uses one of the addresses.
    AddressTaken,
    /// The vSwitch has no free address, or has reached its quota.
    VSwitchFull,
    /// The account, the instance or the ENI has reached a limit.
    Quota,
    /// The security group no longer exists, or has reached its limit of addresses.
    SecurityGroup,
    /// The instance or the vSwitch no longer exists, or is in another zone.
    Elsewhere,
    /// The ENI's current state does not allow the operation.
    WrongState,
    /// The cloud rejected the credentials, or they lack the required permission.
    Credentials,
    /// Any other error.
    Other,
}

/// A flag in the hashed `Work` number which indicates that a nonce follows. No `Work` variant has
/// such a high number.
const WITH_NONCE: u8 = 1 << 7;

fn hash_work(row: &Job, to: &mut Writer<'_>) {
    match row.nonce {
        0 => to.put(&row.work),
        nonce => to.numbered(row.work as u8 | WITH_NONCE, &nonce),
    }
}

/// Hashes `claim` and `left`. Writes nothing if both are unset, so that jobs from before these
/// fields existed keep their hash.
fn hash_claim(row: &Job, to: &mut Writer<'_>) {
    if row.claim.is_some() || !row.left.is_empty() {
        to.put(&row.claim);
        to.put(&row.left);
    }
}

impl Job {
    /// Returns true if deleting the ENI cancels this job. That is the case if the job adds or
    /// removes addresses, and one of its calls has an unknown outcome.
    ///
    /// There is no need to wait for that call. ENI IDs are never reused, so the call has no effect
    /// once the ENI is deleted.
    pub fn is_cancelled_by_eni_deletion(&self) -> bool {
        matches!(self.work, Work::Assign | Work::Unassign) && self.doubt_until_ms.is_some()
    }

    /// Returns true if the job only detaches an ENI, and does not change the state of its
    /// addresses.
    pub fn only_detaches(&self) -> bool {
        self.work == Work::MoveEni && self.addresses.is_empty()
    }
}

// === impl Work ===

impl Work {
    /// All variants. The log stores a variant by its position here, so add new variants at the end.
    pub const ALL: [Self; 5] = [
        Self::CreateEni,
        Self::Assign,
        Self::Unassign,
        Self::DeleteEni,
        Self::MoveEni,
    ];

    /// Returns the name for display, such as "create-eni".
    pub fn name(self) -> &'static str {
        match self {
            Self::CreateEni => "create-eni",
            Self::Assign => "assign",
            Self::Unassign => "unassign",
            Self::DeleteEni => "delete-eni",
            Self::MoveEni => "move-eni",
        }
    }

    /// Returns true if the job adds addresses to a node, and false if it removes them. Addresses
    /// that are being added stay `Reserved` until the cloud confirms them.
    pub fn adds_addresses(self) -> bool {
        matches!(self, Self::CreateEni | Self::Assign | Self::MoveEni)
    }
}

// === impl Step ===

impl Step {
    /// All variants. The log stores a variant by its position here, so add new variants at the end.
    pub const ALL: [Self; 12] = [
        Self::Create,
        Self::Attach,
        Self::AwaitAttached,
        Self::AssignIpv4,
        Self::AssignIpv6,
        Self::UnassignIpv4,
        Self::UnassignIpv6,
        Self::AwaitUnassigned,
        Self::Detach,
        Self::AwaitDetached,
        Self::Delete,
        Self::AwaitDeleted,
    ];

    /// Returns the name for display, such as "await-attached".
    pub fn name(self) -> &'static str {
        match self {
            Self::Create => "create",
            Self::Attach => "attach",
            Self::AwaitAttached => "await-attached",
            Self::AssignIpv4 => "assign-ipv4",
            Self::AssignIpv6 => "assign-ipv6",
            Self::UnassignIpv4 => "unassign-ipv4",
            Self::UnassignIpv6 => "unassign-ipv6",
            Self::AwaitUnassigned => "await-unassigned",
            Self::Detach => "detach",
            Self::AwaitDetached => "await-detached",
            Self::Delete => "delete",
            Self::AwaitDeleted => "await-deleted",
        }
    }

    /// Returns true if the step only polls the cloud for the effect of an earlier call.
    pub fn only_polls(self) -> bool {
        matches!(
            self,
            Self::AwaitAttached | Self::AwaitUnassigned | Self::AwaitDetached | Self::AwaitDeleted
        )
    }
}

// === impl Cause ===

impl Cause {
    /// All variants. The log stores a variant by its position here, so add new variants at the end.
    pub const ALL: [Self; 9] = [
        Self::Unknown,
        Self::AddressTaken,
        Self::VSwitchFull,
        Self::Quota,
        Self::SecurityGroup,
        Self::Elsewhere,
        Self::WrongState,
        Self::Credentials,
        Self::Other,
    ];

    pub fn description(self) -> &'static str {
        match self {
            Self::Unknown => {
                "it is unknown whether the cloud API call took effect; Berth finds out by itself"
            }
            Self::AddressTaken => {
                "an address is already in use in the cloud; see `berthctl check --cloud`"
            }
            Self::VSwitchFull => {
                "the vSwitch has no address left; add a vSwitch to the pool or PodNetworking"
            }
            Self::Quota => "a cloud quota is exhausted; `berthctl cloud status` shows which one",
            Self::SecurityGroup => {
                "the security group does not exist or is full; check the security groups of the pool or PodNetworking"
            }
            Self::Elsewhere => {
                "the instance or vSwitch does not exist, or is in another zone; check both in the cloud console"
            }
            Self::WrongState => {
                "the ENI's current state does not allow this operation; Berth retries by itself"
            }
            Self::Credentials => {
                "the cloud rejected the credentials; check the servers' cloud credentials and their permissions"
            }
            Self::Other => {
                "the cloud rejected the request; see `berthctl cloud status` for the reason"
            }
        }
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.description())
    }
}
