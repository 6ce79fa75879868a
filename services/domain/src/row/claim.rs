//! Claims. A claim is the right to a static address, and it outlives the pods that use it.

use super::{Allocation, Egress, NextAddress};
use crate::event::Writer;
use crate::id::*;
use crate::legacy;
use crate::planted::{self, Planted};
use crate::stored::{Error, Input, Message, Output, stored};
use crate::version::ClusterVersion;
use crate::workload::renames_pods;
use std::net::IpAddr;
use std::sync::Arc;

/// A claim's release policy, which determines when the claim is deleted automatically.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Policy {
    /// The claim is deleted when its pod, virtual machine or IPAMClaim is deleted.
    Delete,
    /// The claim is deleted once no pod has used it for a fixed time.
    Ttl {
        /// How long the claim outlives its last pod, in ms of ledger time.
        ttl_ms: u64,
    },
    /// The claim is never deleted automatically. Only an administrator deletes it.
    Never,
    /// The claim is deleted when its workload is scaled down and no longer needs it. For example,
    /// "db-3" is deleted when the StatefulSet shrinks to three replicas. This applies to
    /// StatefulSet pods and to the claims of a claim template.
    OnScaleDown,
}

/// Whether a sandbox currently uses a claim's addresses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClaimState {
    /// No sandbox has the addresses. They are kept for the claim's next pod.
    Held {
        /// The ledger time since which the claim has had no pod.
        since_ms: u64,
        /// The earliest ledger time at which another pod may get the addresses. The previous pod's
        /// interface can still exist for up to 2 s after its DEL.
        settled_at_ms: u64,
        /// The ledger time at which the claim's TTL expires, or `None` if no expiry is scheduled.
        release_at_ms: Option<u64>,
    },
    /// The addresses are assigned to a pod interface.
    Bound {
        /// The pod interface that has the addresses.
        key: Arc<AttachmentKey>,
        /// Distinguishes this assignment from other assignments of the claim's addresses.
        generation: Generation,
        /// The node that the sandbox runs on.
        node: NodeId,
    },
}

stored! {
    /// The right to a static address, or to two with dual stack. A claim outlives the pods that use
    /// it.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Claim {
        /// The id by which other rows refer to the claim.
        pub id: ClaimId = 1,
        /// The claim's unique name, which determines the pods that may use it.
        pub name: ClaimName = 2,
        pub vswitch: VSwitchId = 3,
        /// The claim's addresses, one for each IP family, with IPv4 first.
        pub addresses: Vec<IpAddr> = 4,
        /// Determines when the claim is deleted automatically.
        pub policy: Policy = 5,
        /// Whether a pod currently uses the claim, and which one.
        pub state: ClaimState = flat,
        /// Identifies the claim's latest assignment to a pod, and increases with each new pod. If
        /// the claim never had a pod, this is the revision that created the claim.
        pub generation: Generation = 8,
        /// Set if another cloud resource has taken one of the claim's addresses. Berth keeps trying
        /// to get that address back, and never gives the claim a different one.
        pub lost: Option<Lost> = 40 => bare,
        /// The security groups of the ENI that carries the claim's addresses. If empty, the pod's
        /// PodNetworking rule or the node's pool determines them.
        pub security_groups: Vec<SecurityGroup> = 41 => late,
        /// The state of a live migration. Set only while the claim is in use by a virtual machine
        /// that is migrating or has just migrated.
        pub migration: Option<Arc<Migration>> = 220 => (hash_migration),
        pub description: Option<Description> = 250 => (hash_description),
        /// The network in which the claim was last used. Recorded only for claims that are named
        /// after a pod, from cluster version 7 on.
        pub last_use: Option<Arc<LastUse>> = 300 => (hash_last_use),
        /// A counter that makes BGP routers prefer the route to the claim's newest pod over routes
        /// to earlier pods. It is 0 until the vSwitch uses BGP. From then on, it increases with
        /// each new pod. See [`crate::Ledger::handover`].
        pub handover: u32 = 480 => (hash_handover),
        /// What the release policy needs to know about the claim's past, such as whether a pod has
        /// ever used it.
        ///
        /// It is `None` in two cases:
        /// - A pod's ADD created the claim, and that pod still uses it.
        /// - The claim was created before cluster version 8, and there has been nothing to record
        ///   since.
        pub life_cycle: Option<Arc<LifeCycle>> = 560 => (hash_life_cycle),
        /// True if an administrator created the claim, rather than a pod's ADD. Recorded only in
        /// cloud vSwitches, from cluster version 8 on.
        pub is_explicit: bool = 561 => (hash_explicit),
        /// The time at which a pod's ADD created the claim, in ms since 1970. Recorded from cluster
        /// version 9 on. It is reset to 0 when the claim is moved or transferred, or its policy is
        /// set.
        pub first_add_wall_ms: u64 = 620 => (hash_first_add),
        /// The pod selector and port blocks of an egress claim. `None` for other kinds of claims,
        /// and for an egress claim that has no selector yet.
        pub egress: Option<Arc<Egress>> = 900 => (hash_egress),
        /// The addresses that the claim changes to when its next pod starts.
        pub next: Option<Arc<NextAddress>> = 901 => (hash_next),
    }
}

fn hash_next(row: &Claim, to: &mut Writer<'_>) {
    to.marked(91, &row.next);
}

fn hash_egress(row: &Claim, to: &mut Writer<'_>) {
    to.marked(90, &row.egress);
}

fn hash_first_add(row: &Claim, to: &mut Writer<'_>) {
    if row.first_add_wall_ms != 0 {
        to.no_text(62);
        to.put(&row.first_add_wall_ms);
    }
}

fn hash_explicit(row: &Claim, to: &mut Writer<'_>) {
    if row.is_explicit {
        to.no_text(57);
    }
}

stored! {
    /// What a release policy needs to know about a claim's past, such as whether a pod has ever
    /// used the claim. It is reset when the claim is transferred to another owner.
    #[derive(Clone, Debug, Default, PartialEq, Eq)]
    pub struct LifeCycle {
        /// True once a pod has used the claim. Until then, no release policy deletes the claim.
        pub had_holder: bool = 1,
        /// The ledger time at which the claim's last pod got the addresses, or 0 if unknown. A view
        /// of Kubernetes from before this time may not list that pod yet, so it cannot prove that
        /// the pod was deleted.
        pub bound_at_ms: u64 = 2,
        /// The workload that owns the claim's pod, if that workload gives each of its pods a new
        /// name.
        pub renaming_workload: Option<WorkloadName> = 3,
        /// True if the claim's release policy is only a default, because a recovery had to
        /// re-create the claim. It is reset once the operator reports which policy the pod
        /// requests.
        pub is_policy_assumed: bool = 4,
        /// True if a pod used the claim before it was transferred to its current owner.
        pub had_former_owner: bool = 5,
        /// The owners of the previous pod that used the claim, if the operator has reported them.
        pub owners: Option<Owners> = 660 => late,
        /// The name of the last pod that used the claim. Recorded only for claims of a template or
        /// with a key, and from cluster version 10 on. Generated pod names are not recorded,
        /// because they never recur.
        pub last_pod: Option<PodName> = 835 => (hash_last_pod),
        /// The UID of the last pod that used the claim, from cluster version 13 on. It
        /// distinguishes a new pod from a new sandbox of the same pod.
        pub last_uid: Option<PodUid> = 836 => (hash_last_uid),
        /// True if the claim's owner has asked to delete it while a pod still used it. The claim
        /// ends with that pod. Needs cluster version 13.
        pub is_ending: bool = 837 => (hash_ending),
    }
}

fn hash_last_uid(row: &LifeCycle, to: &mut Writer<'_>) {
    to.marked(84, &row.last_uid);
}

fn hash_ending(row: &LifeCycle, to: &mut Writer<'_>) {
    if row.is_ending {
        to.no_text(85);
    }
}

fn hash_last_pod(row: &LifeCycle, to: &mut Writer<'_>) {
    to.marked(83, &row.last_pod);
}

fn hash_life_cycle(row: &Claim, to: &mut Writer<'_>) {
    if let Some(life_cycle) = &row.life_cycle {
        to.no_text(56);
        to.put(life_cycle);
    }
}

stored! {
    /// Records the network in which a pod last used its claim. The interface in the claim's name
    /// (such as "net1") does not identify the network, because Multus numbers a pod's interfaces by
    /// their position.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct LastUse {
        /// The network that the address belongs to.
        pub network: NetworkName = 1,
        /// True if the address was assigned without following the `ipam` settings in the network's
        /// definition. See [`super::Provenance::Legacy`].
        pub is_legacy: bool = 2,
    }
}

/// Hashes `last_use`, if set, with a marker byte that distinguishes it from the other optional
/// fields.
fn hash_last_use(row: &Claim, to: &mut Writer<'_>) {
    if let Some(last_use) = &row.last_use {
        to.no_text(251);
        to.put(last_use);
    }
}

/// Hashes the description, if set, with a marker byte that distinguishes it from the other optional
/// fields.
fn hash_description(row: &Claim, to: &mut Writer<'_>) {
    if let Some(description) = &row.description {
        to.no_text(250);
        to.put(description);
    }
}

stored! {
    /// The state of a live migration of the virtual machine that uses a claim. The VM has two
    /// sandboxes during a migration. The claim and its addresses are bound to the sandbox in which
    /// the guest runs.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Migration {
        /// The name of the virtual machine instance.
        pub vm: PodName = 1,
        pub instance: PodUid = 2,
        /// The sandbox in which the guest is not running: first the migration's target, and
        /// afterwards its source. `None` once one of the two sandboxes has ended.
        pub standby: Option<Arc<AttachmentKey>> = 3,
        /// One of the two sandboxes has ended, but its network interface may still exist until this
        /// ledger time.
        pub settled_at_ms: u64 = 4,
    }
}

/// Hashes `migration`, if set. Both `migration` and `security_groups` are hashed only when set, so
/// a marker byte is needed to tell them apart.
fn hash_migration(row: &Claim, to: &mut Writer<'_>) {
    if let Some(migration) = &row.migration {
        to.no_text(220);
        to.put(migration);
    }
}

fn hash_handover(row: &Claim, to: &mut Writer<'_>) {
    if row.handover != 0 {
        to.no_text(48);
        to.put(&row.handover);
    }
}

// === impl Claim ===

impl Claim {
    /// Returns the network in which the claim was last used, or `None` if that is not recorded.
    pub fn network(&self) -> Option<&NetworkName> {
        self.last_use.as_ref().map(|last| &last.network)
    }

    /// Returns true if the claim is bound to another interface of the same sandbox as `own`.
    pub fn is_bound_to_sibling_interface(&self, own: &AttachmentKey) -> bool {
        matches!(&self.state, ClaimState::Bound { key, .. } if key.container == own.container && key.interface != own.interface)
    }

    /// Returns true if a pod uses the claim now, or is known to have used it. A row from before
    /// cluster version 8 does not always show this, and the result is then false.
    pub fn had_a_holder(&self) -> bool {
        let ClaimState::Held {
            since_ms,
            settled_at_ms,
            ..
        } = self.state
        else {
            return true;
        };
        match &self.life_cycle {
            Some(stored) if !planted::has(Planted::HolderInferred) => stored.had_holder,
            // The row has no `life_cycle`, so infer the answer. A pod has used the claim if a DEL
            // started a waiting period, or if the generation has changed. A DEL that comes from an
            // agent starts no waiting period, so this test can miss it.
            _ => settled_at_ms > since_ms || self.generation.0 != self.id.revision().0,
        }
    }

    /// Returns true if a pod has ever used the claim, including before a transfer. Other systems
    /// may rely on such an address, so it must stay allocated in the VPC.
    pub fn was_ever_used(&self) -> bool {
        self.had_a_holder()
            || self
                .life_cycle
                .as_ref()
                .is_some_and(|row| row.had_former_owner)
    }

    /// Returns true if the claim is certainly still waiting for its first pod.
    pub fn is_unused(&self) -> bool {
        self.life_cycle.is_some() && !self.had_a_holder()
    }

    /// Returns true if it is unknown whether the claim should be deleted along with its pod. Its
    /// policy is `Delete`, which applies only after a pod has used the claim. But the row was
    /// written before Berth recorded such use.
    pub fn has_unknown_use(&self) -> bool {
        self.policy == Policy::Delete
            && self.name.pod().is_some()
            && self.life_cycle.is_none()
            && !self.had_a_holder()
    }

    /// Returns true if a recovery re-created the claim, and its release policy is still only a
    /// default.
    pub fn is_policy_assumed(&self) -> bool {
        self.life_cycle
            .as_ref()
            .is_some_and(|row| row.is_policy_assumed)
    }

    /// Returns true if the claim ends with its current pod, because its owner has asked for that.
    pub fn is_ending(&self) -> bool {
        self.life_cycle.as_ref().is_some_and(|row| row.is_ending)
    }

    /// Returns true if the last pod that used the claim had this UID. An empty UID matches no pod.
    pub fn was_last_used_by(&self, uid: &str) -> bool {
        let last = self.life_cycle.iter().flat_map(|row| &row.last_uid);
        last.map(PodUid::as_str).any(|last| last == uid)
    }

    /// Returns true if a pod's annotations can change the claim's address. That is so if a pod has
    /// created the claim, and no administrator or Kubernetes object has changed it since.
    pub fn follows_annotations(&self) -> bool {
        self.first_add_wall_ms != 0 && self.name.template().is_none()
    }

    /// Returns the workload that owns the claim's pod, if that workload gives each of its pods a
    /// new name.
    pub fn renaming_workload(&self) -> Option<&WorkloadName> {
        self.life_cycle.as_ref()?.renaming_workload.as_ref()
    }

    /// Returns the owners of the previous pod that used the claim, if they are known.
    pub fn owners(&self) -> Option<&Owners> {
        self.life_cycle.as_ref()?.owners.as_ref()
    }

    /// Records the owners of the pod that used the claim. For a claim of a template or with a key,
    /// it also records the pod's name.
    ///
    /// Generated pod names are left out. The operator keeps a copy of all claims in Kubernetes, and
    /// every pod restart would otherwise change that copy.
    pub(crate) fn record_holder(
        &mut self,
        holder: Option<&Arc<Allocation>>,
        version: ClusterVersion,
    ) {
        let is_shared = matches!(
            self.name.identity,
            ClaimIdentity::Slot { .. } | ClaimIdentity::Key(_)
        );
        let life_cycle = self.life_cycle_mut();
        life_cycle.owners = holder.and_then(|row| row.owners.clone());
        if let Some(holder) = holder.filter(|_| is_shared && !legacy::omits_last_pod(version)) {
            let is_generated = holder
                .owners
                .iter()
                .flat_map(Owners::iter)
                .any(renames_pods);
            life_cycle.last_pod = (!is_generated).then(|| holder.pod.name.clone());
        }
    }

    /// Returns the claim's life cycle for modification, and creates it if it is missing. Call this
    /// only from cluster version 8 on.
    pub(crate) fn life_cycle_mut(&mut self) -> &mut LifeCycle {
        let had_holder = self.had_a_holder();
        let row = Arc::make_mut(self.life_cycle.get_or_insert_default());
        row.had_holder = had_holder;
        row
    }

    /// During a live migration, returns the sandbox in which the virtual machine is not running.
    pub fn standby(&self) -> Option<&Arc<AttachmentKey>> {
        self.migration.as_ref()?.standby.as_ref()
    }
}

stored! {
    /// Records that another cloud resource has taken a claim's address. This can happen while the
    /// address is on none of Berth's ENIs.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Lost {
        /// The resource that has the address now, as reported by the cloud.
        pub owner: Owner = 1,
        /// The ledger time at which the loss was first detected.
        pub since_ms: u64 = 2,
    }
}

// === impl Policy ===

impl Message for Policy {
    const WHAT: &'static str = "policy";

    fn write_fields(&self, to: &mut Output) {
        let (kind, ttl_ms) = match self {
            Self::Delete => (0_u32, 0),
            Self::Ttl { ttl_ms } => (1, *ttl_ms),
            Self::Never => (2, 0),
            Self::OnScaleDown => (3, 0),
        };
        to.field(1, &kind);
        to.field(2, &ttl_ms);
    }

    fn read_fields(from: &mut Input<'_>) -> Result<Self, Error> {
        let kind: u64 = from.field(1)?;
        let ttl_ms: u64 = from.field(2)?;
        match kind {
            0 => Ok(Self::Delete),
            1 => Ok(Self::Ttl { ttl_ms }),
            2 => Ok(Self::Never),
            3 => Ok(Self::OnScaleDown),
            number => Err(Error::Unknown {
                what: Self::WHAT,
                number,
            }),
        }
    }

    fn hash_fields(&self, to: &mut Writer<'_>) {
        match self {
            Self::Delete => to.byte(0),
            Self::Ttl { ttl_ms } => to.numbered(1, ttl_ms),
            Self::Never => to.byte(2),
            Self::OnScaleDown => to.byte(3),
        }
    }
}

// === impl ClaimState ===

impl Message for ClaimState {
    const WHAT: &'static str = "claim state";

    fn write_fields(&self, to: &mut Output) {
        match self {
            Self::Held {
                since_ms,
                settled_at_ms,
                release_at_ms,
            } => to.message(6, |to| {
                to.field(1, since_ms);
                to.field(2, settled_at_ms);
                to.flagged(3, *release_at_ms);
            }),
            Self::Bound {
                key,
                generation,
                node,
            } => to.message(7, |to| {
                to.field(1, node);
                to.field(2, key);
                to.field(3, generation);
            }),
        }
    }

    fn read_fields(from: &mut Input<'_>) -> Result<Self, Error> {
        let (number, raw) = from.choose(Self::WHAT, |number| matches!(number, 6 | 7))?;
        raw.message(Self::WHAT, |from| {
            Ok(match number {
                6 => Self::Held {
                    since_ms: from.field(1)?,
                    settled_at_ms: from.field(2)?,
                    release_at_ms: from.flagged(3)?,
                },
                _ => Self::Bound {
                    node: from.field(1)?,
                    key: from.field(2)?,
                    generation: from.field(3)?,
                },
            })
        })
    }

    fn hash_fields(&self, to: &mut Writer<'_>) {
        match self {
            Self::Held {
                since_ms,
                settled_at_ms,
                release_at_ms,
            } => {
                to.numbered(0, since_ms);
                to.put(settled_at_ms);
                to.put(release_at_ms);
            }
            Self::Bound {
                key,
                generation,
                node,
            } => {
                to.numbered(1, key);
                to.put(generation);
                to.put(node);
            }
        }
    }
}
