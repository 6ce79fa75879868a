//! A job: cloud calls that belong together, one step at a time. The intent of each step is here before the call is made, and
//! what came of it before the next one.

use crate::event::Writer;
use crate::id::*;
use crate::stored::stored;
use std::fmt;
use std::net::IpAddr;

/// How long a request may still take effect after it was sent and its end is not known, ms: the cloud takes a signature for
/// 15 minutes, and a clock may be a minute off.
pub const CALL_LIFE_MS: u64 = 16 * 60_000;

stored! {
    /// A change in the cloud that has begun and is not finished yet.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Job {
        /// The id by which reports and addresses refer to the job.
        pub id: JobId = 1,
        /// For which node. The node may have been removed since: then the ENI is leaving.
        pub node: NodeId = 2,
        /// In which vSwitch the addresses are.
        pub vswitch: VSwitchId = 3,
        pub eni: EniNumber = 4,
        pub work: Work = 5 => (hash_work),
        /// The addresses that are still the job's, IPv4 first, each family sorted; all of them reserved, or all releasing.
        pub addresses: Vec<IpAddr> = 6,
        pub step: Step = 7,
        /// How often this step was begun anew with another call: part of the call's token.
        pub attempt: u32 = 8,
        /// Ledger time of its begin.
        pub began_ms: u64 = 9,
        /// Ledger time since which it is at this step.
        pub step_since_ms: u64 = 10,
        /// A call of this job, sent by somebody who never told how it ended, may take effect until this ledger time. None = there is none.
        pub doubt_until_ms: Option<u64> = 11,
        /// Why the last call did not succeed; none = none failed at this step.
        pub trouble: Option<Cause> = 12,
        /// The claim whose addresses it moves, or the first of several; none = it moves no static ones.
        pub claim: Option<ClaimId> = 13 => (hash_claim),
        /// Addresses of the claim that it has let go before its doubt ended: a late call may still take them off this ENI, and off no other.
        pub left: Vec<IpAddr> = 14 => unhashed,
        /// What it takes its ENI away from, until the ENI has left it; none = nothing, or nobody knows what.
        pub from: Option<Origin> = 40 => bare,
        /// Tells its calls from those of any other cluster's job with this id, also of one of this name that was there before; 0 = of a job
        /// that was begun before cluster version 5.
        pub nonce: u64 = (fixed 160) => unhashed,
    }
}

stored! {
    /// The node that an ENI leaves. Until then it takes a slot there.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Origin {
        /// Which; it may be removed meanwhile.
        pub node: NodeId = 1,
        /// The cloud's id of that machine.
        pub instance: NodeIdentity = 2,
    }
}

/// What a job is to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Work {
    /// An ENI is made with addresses on it, and attached.
    CreateEni,
    /// Addresses go onto an ENI.
    Assign,
    /// Addresses leave an ENI.
    Unassign,
    /// An ENI is detached and deleted, with all that is on it.
    DeleteEni,
    /// An ENI leaves its node with a claim's addresses and comes to another one, or stays on nothing.
    MoveEni,
}

/// A step: one call, or waiting until a look shows what a call has begun.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Step {
    /// Call: make the ENI.
    Create,
    /// Call: attach it.
    Attach,
    /// Look: until it is on the instance.
    AwaitAttached,
    /// Call: the IPv4 addresses go onto the ENI.
    AssignIpv4,
    /// Call: the IPv6 addresses go onto the ENI.
    AssignIpv6,
    /// Call: the IPv4 addresses leave the ENI.
    UnassignIpv4,
    /// Call: the IPv6 addresses leave the ENI.
    UnassignIpv6,
    /// Look: until none of them is on the ENI.
    AwaitUnassigned,
    /// Call: detach it.
    Detach,
    /// Look: until it is on nothing.
    AwaitDetached,
    /// Call: delete it.
    Delete,
    /// Look: until it is not there.
    AwaitDeleted,
}

/// Why a call did not succeed, as far as it matters for what comes next: a closed set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Cause {
    /// Nobody knows whether it was done.
    Unknown,
    /// An address is somebody else's.
    AddressTaken,
    /// The vSwitch has no address left, or its quota is used up.
    VSwitchFull,
    /// The account, the instance or the ENI has as many as it can.
    Quota,
    /// The security group is gone, or has as many addresses as it can.
    SecurityGroup,
    /// The instance or the vSwitch is gone, or in another zone.
    Elsewhere,
    /// The ENI is in a state in which this cannot be done.
    WrongState,
    /// The credentials are not accepted, or have no right to it.
    Credentials,
    /// Anything else.
    Other,
}

/// No work has so high a number: a nonce follows.
const WITH_NONCE: u8 = 1 << 7;

fn hash_work(row: &Job, to: &mut Writer<'_>) {
    match row.nonce {
        0 => to.put(&row.work),
        nonce => to.numbered(row.work as u8 | WITH_NONCE, &nonce),
    }
}

/// Before there were static addresses on ENIs nothing followed.
fn hash_claim(row: &Job, to: &mut Writer<'_>) {
    if row.claim.is_some() || !row.left.is_empty() {
        to.put(&row.claim);
        to.put(&row.left);
    }
}

impl Job {
    /// Whether the deletion of its ENI ends it. A call in doubt cannot change an ENI that is gone, because ids are never reused.
    pub fn yields_to_deletion(&self) -> bool {
        matches!(self.work, Work::Assign | Work::Unassign) && self.doubt_until_ms.is_some()
    }

    /// Whether it only detaches an ENI, whose addresses stay what they are.
    pub fn only_detaches(&self) -> bool {
        self.work == Work::MoveEni && self.addresses.is_empty()
    }
}

// === impl Work ===

impl Work {
    /// Every one. The log numbers them as they stand here: new ones come last.
    pub const ALL: [Self; 5] = [
        Self::CreateEni,
        Self::Assign,
        Self::Unassign,
        Self::DeleteEni,
        Self::MoveEni,
    ];

    /// For people: "create-eni".
    pub fn name(self) -> &'static str {
        match self {
            Self::CreateEni => "create-eni",
            Self::Assign => "assign",
            Self::Unassign => "unassign",
            Self::DeleteEni => "delete-eni",
            Self::MoveEni => "move-eni",
        }
    }

    /// Whether what it brings stays reserved until the cloud confirms it; else it takes away.
    pub fn brings(self) -> bool {
        matches!(self, Self::CreateEni | Self::Assign | Self::MoveEni)
    }
}

// === impl Step ===

impl Step {
    /// Every one. The log numbers them as they stand here: new ones come last.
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

    /// For people: "await-attached".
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

    /// Whether it waits for what a call has begun; else it is a call.
    pub fn only_looks(self) -> bool {
        matches!(
            self,
            Self::AwaitAttached | Self::AwaitUnassigned | Self::AwaitDetached | Self::AwaitDeleted
        )
    }
}

// === impl Cause ===

impl Cause {
    /// Every one. The log numbers them as they stand here: new ones come last.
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

    pub fn words(self) -> &'static str {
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
        f.write_str(self.words())
    }
}
