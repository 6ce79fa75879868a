//! The state of a recovery, such as a restore from a backup. It tracks which nodes must still
//! report their running pods, and the reported pods that conflict with the ledger.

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

/// A placeholder ID that stands for all nodes that joined after the backup was taken. The restored
/// ledger does not know these nodes. So a recovery waits for this ID until an administrator
/// confirms that there are no such nodes, or that they are gone.
pub const UNKNOWN_NODES: NodeId = NodeId(0);

/// How long a recovery waits for a silent node if it happens in the running cluster (see
/// [`RecoveryKind::is_in_place`]), and Kubernetes reports that node's pods. It equals three session
/// renewal intervals.
pub const REPORTS_WITHIN_MS: u64 = 45_000;

/// The reason for a recovery, which determines what the ledger may have missed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum RecoveryKind {
    /// The ledger was restored from a backup, and lacks all later changes.
    Restored,
    /// The cluster lost its quorum, and was restarted from one member's data directory. The ledger
    /// lacks changes that only the other members had committed.
    Forced,
    /// A node has seen changes that the ledger lacks, because the servers' disks were rolled back
    /// or wiped.
    RolledBack,
    /// The original cluster was put back into service after a mistaken restore. The ledger lacks
    /// the changes that the restored cluster made meanwhile.
    Reinstated,
}

stored! {
    /// The most recent recovery, such as a restore from a backup. It stays open until every node
    /// has reported its running pods. While it is open, no addresses are assigned.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Recovery {
        /// The sequence number of the recovery, starting at 1.
        pub number: u64 = 1 => (hash_number),
        /// How the cluster was recovered.
        pub kind: RecoveryKind = 2,
        /// The cluster's ID before the recovery.
        pub former: ClusterId = 3,
        /// The cluster's IDs before `former`, oldest first. They are needed because cloud resources
        /// are tagged with the ID under which they were created.
        pub earlier: Vec<ClusterId> = 13 => unhashed,
        /// The cluster's ID after the recovery.
        pub cluster: ClusterId = 4,
        /// The last revision before the recovery.
        pub follows: Revision = 5,
        /// The revision of the command that began the recovery. That command skips many revisions,
        /// so this is much greater than `follows`.
        pub began: Revision = 6,
        /// The ledger time at which the recovery began.
        pub began_ms: u64 = 7,
        /// The wall-clock time at which the recovery began, in ms since 1970.
        pub began_wall_ms: u64 = 8,
        pub ordered_by: Principal = 9,
        /// The reason that the caller gave for the recovery.
        pub reason: Reason = 10,
        /// The nodes that have not reported their running pods yet. [`UNKNOWN_NODES`] represents
        /// all nodes that the ledger lacks. If the recovery times out, the remaining nodes stay in
        /// this set.
        pub waiting: BTreeSet<NodeId> = 11,
        /// The revision at which the recovery closed, or `None` while it is open.
        pub closed: Option<Revision> = 12,
        /// The time at which an administrator last restored or reinstated the cluster. See
        /// [`crate::ledger::Position::restored_wall_ms`]. `None` before cluster version 8.
        pub restored_wall_ms: Option<u64> = 560 => late,
        /// The operator keeps a copy of the claims and settings in Kubernetes. If the recovery
        /// applied that copy on top of its own data, this is the copy's revision. Recorded from
        /// cluster version 10 on.
        pub copied: Option<Revision> = 820 => (hash_copied),
        /// The revision of the last recovery before this one that may have lost claims. It is taken
        /// from [`Recovery::last_loss`] of the previous row. Recorded from cluster version 11 on.
        pub earlier_loss: Option<Revision> = 840 => (hash_earlier_loss),
        /// The Kubernetes clusters whose operators have given this recovery their copy and their
        /// generated IPClaims. Recorded from cluster version 13 on.
        pub offered_by: Vec<ClusterName> = 860 => (hash_offered_by),
    }
}

stored! {
    /// A running sandbox that a node reported after a recovery, and that the ledger could not
    /// record as a normal allocation. No new pod gets its addresses.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Stray {
        /// The pod interface that the node reported.
        pub key: Arc<AttachmentKey> = 1,
        pub node: NodeId = 2,
        pub boot: BootId = 3,
        /// The time at which the CNI plugin was invoked for the sandbox, in ms since the node
        /// booted.
        pub invoked_at_ms: u64 = 4,
        /// The pod that the sandbox belongs to.
        pub pod: PodIdentity = 5,
        /// The addresses that the sandbox uses.
        pub addresses: Vec<IpAddr> = 6,
        /// Why the sandbox could not be recorded as a normal allocation.
        pub cause: StrayCause = 7,
        /// The revision at which the sandbox was reported. An administrator who wants to release
        /// the sandbox passes this value as its generation.
        pub since: Revision = 8,
        /// The data needed to turn the sandbox into an allocation later. `None` if it was reported
        /// before cluster version 7.
        pub details: Option<StrayDetails> = 310 => late,
    }
}

stored! {
    /// The data needed to turn a [`Stray`] into a normal allocation later, once it no longer
    /// conflicts with the restored ledger.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct StrayDetails {
        /// The generation by which the agent identifies the sandbox. It stays the same when the
        /// sandbox is adopted.
        pub generation: Generation = 1,
        /// The ENI that carries the sandbox's addresses, or `None` on a routed network.
        pub eni: Option<EniId> = 2,
        /// The agent's record of the original assignment, or `None` if the agent is too old to
        /// report it.
        pub bind: Option<ReportedBind> = 3,
    }
}

stored! {
    /// An agent's record of an address assignment that was made before the ledger lost data.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct ReportedBind {
        /// The assignment's generation before the data was lost. If two sandboxes report the same
        /// address, the one with the higher generation got the address later.
        pub generation: Generation = 1,
        /// The claim that the addresses belong to, or `None` if the agent considers them dynamic.
        pub claim: Option<ClaimName> = 2,
        /// The claim's release policy, which is used to re-create the claim if the backup lacks it.
        pub policy: Policy = 3,
        /// True if the sandbox is the target of a live migration, and the guest does not run in it
        /// yet.
        pub is_standby: bool = 4,
        /// The subnets of the addresses, which are used for routing if the backup lacks the
        /// vSwitch.
        pub subnets: Vec<Subnet> = 5,
    }
}

fn hash_copied(row: &Recovery, to: &mut Writer<'_>) {
    to.marked(82, &row.copied);
}

fn hash_earlier_loss(row: &Recovery, to: &mut Writer<'_>) {
    to.marked(84, &row.earlier_loss);
}

fn hash_offered_by(row: &Recovery, to: &mut Writer<'_>) {
    if !row.offered_by.is_empty() {
        to.no_text(86);
        to.put(&row.offered_by);
    }
}

impl ReportedBind {
    /// A placeholder generation that is lower than any real one. The agent reports it for a sandbox
    /// whose interface still exists, although the servers had stopped listing the sandbox.
    pub const OLDEST: Generation = Generation(1);
    /// A placeholder generation that is higher than any real one. The agent reports it if it
    /// answered the sandbox's ADD without the servers, or if it has lost its record of that ADD.
    pub const NEWEST: Generation = Generation(u64::MAX);
}

impl Stray {
    /// Returns the agent's record of how the sandbox originally got its addresses, if it reported
    /// one.
    pub fn bind(&self) -> Option<&ReportedBind> {
        self.details.as_ref()?.bind.as_ref()
    }

    /// Returns the name of the claim that the sandbox used before the ledger lost data, if any.
    pub fn claim(&self) -> Option<&ClaimName> {
        self.bind()?.claim.as_ref()
    }

    /// Returns the generation by which the agent identifies the sandbox.
    pub fn generation(&self) -> Generation {
        let details = self.details.as_ref();
        details.map_or(Generation(self.since.0), |details| details.generation)
    }

    /// Returns true if a release request with this generation refers to this sandbox.
    pub fn has_generation(&self, named: Generation) -> bool {
        named == self.generation() || named.0 == self.since.0
    }

    /// Converts the sandbox into an `Allocation`, for code that treats all running pods alike. The
    /// result has no vSwitch and no claim.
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

/// Why a running sandbox that a node reported after a recovery could not be recorded as a normal
/// allocation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum StrayCause {
    /// One of its addresses is excluded, or outside every vSwitch.
    OutOfRange,
    /// The sandbox does not have exactly one address for each IP family of one vSwitch.
    Families,
    /// One of its addresses is assigned to another sandbox.
    BoundToAnother,
    /// One of its addresses belongs to another pod's claim.
    HeldForAnother,
    /// Another sandbox, on this or another node, also uses one of the addresses.
    UsedTwice,
    /// The ledger has the same sandbox on another node, or with other addresses.
    BoundElsewhere,
    /// Another node may still report a newer pod with the same addresses.
    Undecided,
}

// === impl Recovery ===

impl Recovery {
    /// Returns true if the recovery is still waiting for nodes to report their running pods.
    pub fn is_open(&self) -> bool {
        self.closed.is_none() && !planted::has(Planted::GrantsAfterRestore)
    }

    /// Returns true if the ENI's row is older than this recovery, and so may be out of date.
    pub fn is_older_eni(&self, eni: EniNumber) -> bool {
        eni.0 < self.began.0
    }

    /// Returns the revision of the last recovery that may have lost claims.
    ///
    /// A recovery loses no claims if it applied the copy of the claims that the operator keeps in
    /// Kubernetes. But that copy lacks any claims that an earlier recovery lost, so the earlier
    /// recovery is returned in that case.
    pub fn last_loss(&self) -> Option<Revision> {
        match self.copied {
            Some(_) => self.earlier_loss,
            None => Some(self.began),
        }
    }

    /// Returns true if the recovery has waited too long for the nodes' reports. Only recoveries in
    /// a running cluster have such a time limit.
    pub fn is_overdue(&self, now_ms: u64) -> bool {
        self.kind.is_in_place() && now_ms >= self.began_ms.saturating_add(REPORTS_WITHIN_MS)
    }

    /// Returns all IDs that the cluster had before its current one, oldest first.
    pub fn former_cluster_ids(&self) -> impl Iterator<Item = &ClusterId> {
        let former = Some(&self.former).filter(|_| !self.kind.is_in_place());
        self.earlier.iter().chain(former)
    }

    /// Builds the error for requests that are refused while the recovery is open. `name` looks up a
    /// node's name.
    pub fn refusal(&self, name: impl Fn(NodeId) -> Option<NodeName>) -> Refusal {
        let known = self.waiting.iter().find(|node| **node != UNKNOWN_NODES);
        Refusal::Recovering {
            waiting: self.waiting.len() as u32,
            first: match known {
                Some(node) => {
                    name(*node).map_or_else(|| format!("node with ID {node}"), |name| name.to_string())
                }
                None if self.kind.is_in_place() => "any nodes that the ledger has lost, and the operator; see `berthctl recover status`".into(),
                None => "any nodes that joined after the backup; if there are none, run `berthctl recover confirm --unknown-nodes`".into(),
            },
        }
    }

    /// Adds the node to, or removes it from, the nodes that must still report. This applies a
    /// [`crate::row::Change::OwedReport`].
    pub fn set_report_pending(&mut self, node: NodeId, is_pending: bool) {
        if is_pending {
            self.waiting.insert(node)
        } else {
            self.waiting.remove(&node)
        };
    }
}

/// Hashes the recovery's number and the earlier cluster IDs.
///
/// The IDs are written only if there are any, so a first recovery has the same hash as in older
/// releases. They start with the marker byte 2. In older releases, the next byte was `kind`, which
/// was never 2.
fn hash_number(row: &Recovery, to: &mut Writer<'_>) {
    to.put(&row.number);
    if !row.earlier.is_empty() {
        to.numbered(2, &row.earlier);
    }
}

// === impl RecoveryKind ===

impl RecoveryKind {
    /// All variants. The log stores a variant by its position here, so add new variants at the end.
    pub const ALL: [Self; 4] = [
        Self::Restored,
        Self::Forced,
        Self::RolledBack,
        Self::Reinstated,
    ];

    /// Returns the name that the API uses.
    pub fn name(self) -> &'static str {
        match self {
            Self::Restored => "restored",
            Self::Forced => "forced",
            Self::RolledBack => "rolled-back",
            Self::Reinstated => "reinstated",
        }
    }

    /// Returns true if the running cluster recovers in place and keeps its ID. Such a recovery
    /// may end without some nodes' reports after [`REPORTS_WITHIN_MS`].
    pub fn is_in_place(self) -> bool {
        matches!(self, Self::RolledBack | Self::Reinstated)
    }
}

// === impl StrayCause ===

impl StrayCause {
    /// All variants, in the order of their stored numbers.
    pub const ALL: [Self; 7] = [
        Self::OutOfRange,
        Self::Families,
        Self::BoundToAnother,
        Self::HeldForAnother,
        Self::UsedTwice,
        Self::BoundElsewhere,
        Self::Undecided,
    ];

    /// Returns an explanation for users.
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
