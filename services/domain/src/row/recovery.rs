//! What a restore or a forced recovery leaves open: which nodes still owe their word, and what they said that does not fit.

use super::{Allocation, Policy, UNKNOWN_PARAMETERS};
use crate::address::Subnet;
use crate::event::Writer;
use crate::id::*;
use crate::outcome::Refusal;
use crate::planted::{self, Planted};
use crate::stored::stored;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

/// The nodes that the ledger does not know: they joined after what was restored. Only an administrator can say that there
/// are none, or that they are gone.
pub const UNKNOWN_NODES: NodeId = NodeId(0);

/// How long a recovery in place waits for silent nodes: three renewals of a session.
pub const REPORTS_WITHIN_MS: u64 = 45_000;

/// Why the cluster was begun anew.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum RecoveryKind {
    /// From a backup: whatever came after it is not known.
    Restored,
    /// From one member's directory, its quorum being lost: what the others alone had committed is not known.
    Forced,
    /// A node has seen more than the ledger has: the servers' disks were rolled back or emptied.
    RolledBack,
    /// After a mistaken restore: what the restored cluster did meanwhile is not known.
    Reinstated,
}

stored! {
    /// The last recovery. It is open until every node that could have pods has said what lives on it.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Recovery {
        /// Counts the recoveries of this ledger, from 1.
        pub number: u64 = 1 => (hash_number),
        /// How the cluster was recovered.
        pub kind: RecoveryKind = 2,
        /// The cluster's id until then.
        pub former: ClusterId = 3,
        /// Its ids before that one, the oldest first: what it made in the cloud bears the id of its time.
        pub earlier: Vec<ClusterId> = 13 => unhashed,
        /// The cluster's id from then on.
        pub cluster: ClusterId = 4,
        /// The last revision before it.
        pub follows: Revision = 5,
        /// Its own revision, the next after the jump.
        pub began: Revision = 6,
        /// ms of ledger time.
        pub began_ms: u64 = 7,
        /// ms since 1970; only shown.
        pub began_wall_ms: u64 = 8,
        pub ordered_by: Principal = 9,
        /// Why, in his words.
        pub reason: Reason = 10,
        /// Who owes a report. [`UNKNOWN_NODES`] stands for all that the ledger does not know. Nodes stay here after a timeout.
        pub waiting: BTreeSet<NodeId> = 11,
        /// The last word came with this revision; none = it is open.
        pub closed: Option<Revision> = 12,
        /// See [`crate::ledger::Position::restored_wall_ms`]. None before cluster version 8.
        pub restored_wall_ms: Option<u64> = 560 => late,
        /// The revision of the newer copy of claims and settings that was applied. From cluster version 10 on.
        pub copied: Option<Revision> = 820 => (hash_copied),
        /// The [`Recovery::last_loss`] of the recovery before this one. From cluster version 11 on.
        pub earlier_loss: Option<Revision> = 840 => (hash_earlier_loss),
    }
}

stored! {
    /// A sandbox that lives by its node's word, with addresses that the ledger cannot call its own. Nobody else gets them.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Stray {
        /// The attachment by which its node knows it.
        pub key: Arc<AttachmentKey> = 1,
        pub node: NodeId = 2,
        pub boot: BootId = 3,
        /// When its shim started, boot-time clock, ms.
        pub invoked_at_ms: u64 = 4,
        /// The pod that the sandbox runs.
        pub pod: PodIdentity = 5,
        /// What it uses.
        pub addresses: Vec<IpAddr> = 6,
        /// Why they are not its own.
        pub cause: StrayCause = 7,
        /// Known since this revision; an administrator who ends it names it as the generation.
        pub since: Revision = 8,
        /// None if it was reported before cluster version 7.
        pub details: Option<StrayDetails> = 310 => late,
    }
}

stored! {
    /// What it takes to adopt a stray later.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct StrayDetails {
        /// Its agent knows it by this number, which it keeps when it is adopted.
        pub generation: Generation = 1,
        /// None on a routed network.
        pub eni: Option<EniId> = 2,
        /// None if its agent is of an older release.
        pub bind: Option<ReportedBind> = 3,
    }
}

stored! {
    /// What an agent remembers of a bind that the lost cluster made.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct ReportedBind {
        /// In the lost cluster, where the later of two binds of one address had ended the earlier.
        pub generation: Generation = 1,
        /// None = the addresses are dynamic, as far as the agent knows.
        pub claim: Option<ClaimName> = 2,
        /// For the claim, if the backup lacks it.
        pub policy: Policy = 3,
        /// The target of a live migration, which the guest has not reached.
        pub is_standby: bool = 4,
        /// For the routes, if the backup lacks the vSwitch.
        pub subnets: Vec<Subnet> = 5,
    }
}

fn hash_copied(row: &Recovery, to: &mut Writer<'_>) {
    to.marked(82, &row.copied);
}

fn hash_earlier_loss(row: &Recovery, to: &mut Writer<'_>) {
    to.marked(84, &row.earlier_loss);
}

impl ReportedBind {
    /// In place of a generation: the servers had stopped listing the bind, but its link is still there.
    pub const OLDEST: Generation = Generation(1);
    /// In place of a generation: the agent answered the ADD by itself, or has lost its record.
    pub const NEWEST: Generation = Generation(u64::MAX);
}

impl Stray {
    /// What its agent remembers of its bind.
    pub fn bind(&self) -> Option<&ReportedBind> {
        self.details.as_ref()?.bind.as_ref()
    }

    /// The name of the claim that it held in the lost cluster.
    pub fn claim(&self) -> Option<&ClaimName> {
        self.bind()?.claim.as_ref()
    }

    /// The number by which its agent knows it.
    pub fn generation(&self) -> Generation {
        let details = self.details.as_ref();
        details.map_or(Generation(self.since.0), |details| details.generation)
    }

    /// Whether a release that names this generation means it.
    pub fn has_generation(&self, named: Generation) -> bool {
        named == self.generation() || named.0 == self.since.0
    }

    /// For those who treat all running pods alike. It has no vSwitch and no claim.
    pub fn allocation(&self) -> Allocation {
        Allocation {
            key: self.key.clone(),
            generation: self.generation(),
            node: self.node,
            boot: self.boot.clone(),
            invoked_at_ms: self.invoked_at_ms,
            pod: self.pod.clone(),
            vswitch: VSwitchId(0),
            eni: self
                .details
                .as_ref()
                .and_then(|details| details.eni.clone()),
            addresses: self.addresses.clone(),
            claim: None,
            parameters: UNKNOWN_PARAMETERS,
            bound_at_ms: 0,
            bound_wall_ms: 0,
            is_standby: false,
            owners: None,
            machine: None,
        }
    }
}

/// Why a living sandbox could not be taken over.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum StrayCause {
    /// An address lies in no vSwitch, or is excluded.
    OutOfRange,
    /// It has not one address of each family of one vSwitch.
    Families,
    /// An address is bound to another sandbox.
    BoundToAnother,
    /// An address is kept for another pod's claim.
    HeldForAnother,
    /// Another node, or another sandbox of this one, uses an address too.
    UsedTwice,
    /// The same sandbox is bound on another node, or with other addresses.
    BoundElsewhere,
    /// Another node may report a later holder of its addresses.
    Undecided,
}

// === impl Recovery ===

impl Recovery {
    /// Whether somebody owes a report.
    pub fn is_open(&self) -> bool {
        self.closed.is_none() && !planted::has(Planted::GrantsAfterRestore)
    }

    /// Whether the ENI's row is older than this recovery, and so may be out of date.
    pub fn inherits(&self, eni: EniNumber) -> bool {
        eni.0 < self.began.0
    }

    /// When the last recovery began that may have lost claims. One from the operator's copy loses none, but brings none back either.
    pub fn last_loss(&self) -> Option<Revision> {
        match self.copied {
            Some(_) => self.earlier_loss,
            None => Some(self.began),
        }
    }

    /// Whether it no longer waits for silent nodes at this ledger time.
    pub fn is_overdue(&self, now_ms: u64) -> bool {
        self.kind.is_in_place() && now_ms >= self.began_ms.saturating_add(REPORTS_WITHIN_MS)
    }

    /// Every id that the cluster had before this one, the oldest first.
    pub fn formers(&self) -> impl Iterator<Item = &ClusterId> {
        let former = Some(&self.former).filter(|_| !self.kind.is_in_place());
        self.earlier.iter().chain(former)
    }

    /// Why nothing is given out while it is open. `name` knows the nodes' names.
    pub fn refusal(&self, name: impl Fn(NodeId) -> Option<NodeName>) -> Refusal {
        let known = self.waiting.iter().find(|node| **node != UNKNOWN_NODES);
        Refusal::Recovering {
            waiting: self.waiting.len() as u32,
            first: match known {
                Some(node) => {
                    name(*node).map_or_else(|| format!("node with ID {node}"), |name| name.to_string())
                }
                None if self.kind.is_in_place() => "any nodes that the ledger has lost".into(),
                None => "any nodes that joined after the backup; if there are none, run `berthctl recover confirm --unknown-nodes`".into(),
            },
        }
    }

    /// As it is after a node's [`crate::row::Change::OwedReport`].
    pub fn owe(&mut self, node: NodeId, owes: bool) {
        match owes {
            true => self.waiting.insert(node),
            false => self.waiting.remove(&node),
        };
    }
}

/// A first recovery keeps the bytes that it always had: no kind has the number 2.
fn hash_number(row: &Recovery, to: &mut Writer<'_>) {
    to.put(&row.number);
    if !row.earlier.is_empty() {
        to.numbered(2, &row.earlier);
    }
}

// === impl RecoveryKind ===

impl RecoveryKind {
    /// Every one. The log numbers them as they stand here: new ones come last.
    pub const ALL: [Self; 4] = [
        Self::Restored,
        Self::Forced,
        Self::RolledBack,
        Self::Reinstated,
    ];

    /// As the API has it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Restored => "restored",
            Self::Forced => "forced",
            Self::RolledBack => "rolled-back",
            Self::Reinstated => "reinstated",
        }
    }

    /// Whether the running cluster recovers under its own id. It then waits for its nodes only [`REPORTS_WITHIN_MS`].
    pub fn is_in_place(self) -> bool {
        matches!(self, Self::RolledBack | Self::Reinstated)
    }
}

// === impl StrayCause ===

impl StrayCause {
    /// All of them, in the order of their numbers.
    pub const ALL: [Self; 7] = [
        Self::OutOfRange,
        Self::Families,
        Self::BoundToAnother,
        Self::HeldForAnother,
        Self::UsedTwice,
        Self::BoundElsewhere,
        Self::Undecided,
    ];

    /// What is wrong, in words.
    pub fn text(self) -> &'static str {
        match self {
            Self::OutOfRange => "one of its addresses is excluded or outside every vSwitch",
            Self::Families => {
                "the pod does not have exactly one address for each IP family of its vSwitch"
            }
            Self::BoundToAnother => "one of its addresses is assigned to another pod",
            Self::HeldForAnother => "one of its addresses belongs to another pod's claim",
            Self::UsedTwice => "another pod also uses one of this pod's addresses",
            Self::Undecided => "a pod on another node may also have its addresses",
            Self::BoundElsewhere => {
                "the ledger has the same pod sandbox on another node, or with other addresses"
            }
        }
    }
}
