//! A claim: a durable right to addresses.

use super::{Allocation, Egress};
use crate::event::Writer;
use crate::id::*;
use crate::planted::{self, Planted};
use crate::stored::{Error, Input, Message, Output, stored};
use crate::version::{ClusterVersion, INTEGRITY};
use crate::workload::renames_pods;
use std::net::IpAddr;
use std::sync::Arc;

/// When a claim gives its address back by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Policy {
    /// With its pod, virtual machine or IPAMClaim.
    Delete,
    /// So many ms of ledger time after its last holder.
    Ttl {
        /// ms of ledger time.
        ttl_ms: u64,
    },
    /// Only by an administrator.
    Never,
    /// When its workload has fewer replicas than its place among them; of a StatefulSet's pod or a template's slot.
    OnScaleDown,
}

/// Whether somebody lives at a claim's addresses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClaimState {
    /// No sandbox has the addresses.
    Held {
        /// Since this ledger time.
        since_ms: u64,
        /// A new holder may bind from this ledger time on: the old one's link may outlive its DEL for 2 s.
        settled_at_ms: u64,
        /// The policy fires then; none = it does not.
        release_at_ms: Option<u64>,
    },
    /// This attachment does.
    Bound {
        /// The attachment that has the addresses.
        key: Arc<AttachmentKey>,
        /// Tells this bind from other binds of the claim.
        generation: Generation,
        /// The node that the sandbox is on.
        node: NodeId,
    },
}

stored! {
    /// A durable right to addresses.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Claim {
        /// The id by which other rows refer to the claim.
        pub id: ClaimId = 1,
        /// Says whom the claim is for. No other claim has this name.
        pub name: ClaimName = 2,
        pub vswitch: VSwitchId = 3,
        /// IPv4 first; one per family.
        pub addresses: Vec<IpAddr> = 4,
        /// When it ends by itself.
        pub policy: Policy = 5,
        /// Who has it now.
        pub state: ClaimState = flat,
        /// Grows with every hand-over: the generation of the last bind, or of the creation.
        pub generation: Generation = 8,
        /// Somebody else has an address of it. It is tried again, and another one is never given instead; none = nobody has, as far as is known.
        pub lost: Option<Lost> = 40 => bare,
        /// Of the ENI on which its addresses are used; empty = its pod's PodNetworking says it, or the node's pool.
        pub security_groups: Vec<SecurityGroup> = 41 => late,
        /// Only of a bound claim whose virtual machine migrates, or has migrated.
        pub migration: Option<Arc<Migration>> = 220 => (hash_migration),
        pub description: Option<Description> = 250 => (hash_description),
        /// Only of a pod's own claim, from cluster version 7 on.
        pub last_use: Option<Arc<LastUse>> = 300 => (hash_last_use),
        /// Grows with each new holder once its vSwitch uses BGP; 0 until then. See [`crate::Ledger::handover`].
        pub handover: u32 = 480 => (hash_handover),
        /// None while it has the holder that made it, and until something happens to a claim from before cluster version 8.
        pub life_cycle: Option<Arc<LifeCycle>> = 560 => (hash_life_cycle),
        /// An administrator created it, and no pod's ADD. Recorded only in a cloud's vSwitch, from cluster version 8 on.
        pub is_explicit: bool = 561 => (hash_explicit),
        /// When a pod's ADD made it, ms since 1970, from cluster version 9 on. It is 0 once somebody has moved or transferred it, or set its policy.
        pub first_add_wall_ms: u64 = 620 => (hash_first_add),
        /// The pods and ports of an egress claim. None = it is another kind, or has no selector yet.
        pub egress: Option<Arc<Egress>> = 900 => (hash_egress),
    }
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
    /// What a claim's policy needs to know of its past. A transfer begins it anew.
    #[derive(Clone, Debug, Default, PartialEq, Eq)]
    pub struct LifeCycle {
        /// Until then no policy ends the claim.
        pub had_holder: bool = 1,
        /// Ledger time at which its last former holder got it; 0 = not known. Older facts cannot say that this pod was deleted.
        pub bound_at_ms: u64 = 2,
        /// Its pod's owner, if that gives every pod a new name.
        pub renaming_workload: Option<WorkloadName> = 3,
        /// A recovery made the claim again, and no facts have said yet which policy its pod asks for.
        pub is_policy_assumed: bool = 4,
        /// It had a holder before it was transferred.
        pub had_former_owner: bool = 5,
        /// The owners of its last former holder, if facts have named them.
        pub owners: Option<Owners> = 660 => late,
        /// The last former holder of a slot or key, if a later pod may have the same name. Recorded from cluster version 10 on.
        pub last_pod: Option<PodName> = 835 => (hash_last_pod),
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
    /// Where a pod last used its claim. Multus numbers interfaces by position, so the claim's name does not say that.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct LastUse {
        /// The network that the address belongs to.
        pub network: NetworkName = 1,
        /// See [`super::Provenance::Legacy`].
        pub is_legacy: bool = 2,
    }
}

/// With a mark of its own, so that it cannot be taken for another late field.
fn hash_last_use(row: &Claim, to: &mut Writer<'_>) {
    if let Some(last_use) = &row.last_use {
        to.no_text(251);
        to.put(last_use);
    }
}

/// With a mark of its own, so that it cannot be taken for another late field.
fn hash_description(row: &Claim, to: &mut Writer<'_>) {
    if let Some(description) = &row.description {
        to.no_text(250);
        to.put(description);
    }
}

stored! {
    /// The live migration of the VM instance that holds a claim. The claim and its addresses are bound to the sandbox in which the guest runs.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Migration {
        /// The instance's name.
        pub vm: PodName = 1,
        pub instance: PodUid = 2,
        /// Its other sandbox: the target until the guest has arrived, then the source. None = one of the two has ended.
        pub standby: Option<Arc<AttachmentKey>> = 3,
        /// Until this ledger time the link of a sandbox that has ended may still be there.
        pub settled_at_ms: u64 = 4,
    }
}

/// With a mark of its own, because `security_groups` is late too.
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
    /// The network that it belongs to; none = that is not recorded.
    pub fn network(&self) -> Option<&NetworkName> {
        self.last_use.as_ref().map(|last| &last.network)
    }

    /// Whether another interface of this sandbox has it.
    pub fn is_bound_beside(&self, own: &AttachmentKey) -> bool {
        matches!(&self.state, ClaimState::Bound { key, .. } if key.container == own.container && key.interface != own.interface)
    }

    /// True only if that is certain.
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
            // An older row shows a holder only if it has settled after a DEL, or was bound again. An agent's DEL needs no settling.
            _ => settled_at_ms > since_ms || self.generation.0 != self.id.revision().0,
        }
    }

    /// Also before a transfer. Others know such an address, so it must stay taken in the VPC.
    pub fn was_ever_used(&self) -> bool {
        self.had_a_holder()
            || self
                .life_cycle
                .as_ref()
                .is_some_and(|row| row.had_former_owner)
    }

    /// Whether it certainly waits for its first holder.
    pub fn is_unused(&self) -> bool {
        self.life_cycle.is_some() && !self.had_a_holder()
    }

    /// Whether it ends with its pod, and its row is too old to say if that pod has come yet.
    pub fn is_in_doubt(&self) -> bool {
        self.policy == Policy::Delete
            && self.name.pod().is_some()
            && self.life_cycle.is_none()
            && !self.had_a_holder()
    }

    /// See [`LifeCycle::is_policy_assumed`].
    pub fn is_policy_assumed(&self) -> bool {
        self.life_cycle
            .as_ref()
            .is_some_and(|row| row.is_policy_assumed)
    }

    /// See [`LifeCycle::renaming_workload`].
    pub fn renaming_workload(&self) -> Option<&WorkloadName> {
        self.life_cycle.as_ref()?.renaming_workload.as_ref()
    }

    /// See [`LifeCycle::owners`].
    pub fn owners(&self) -> Option<&Owners> {
        self.life_cycle.as_ref()?.owners.as_ref()
    }

    /// Records who had the claim. Generated names are left out, or each restart would change the copy in Kubernetes.
    pub(crate) fn remember(&mut self, holder: Option<&Arc<Allocation>>, version: ClusterVersion) {
        let is_shared = matches!(
            self.name.identity,
            ClaimIdentity::Slot { .. } | ClaimIdentity::Key(_)
        );
        let life_cycle = self.life_cycle_mut();
        life_cycle.owners = holder.and_then(|row| row.owners.clone());
        if let Some(holder) = holder.filter(|_| is_shared && version >= INTEGRITY) {
            let is_generated = holder
                .owners
                .iter()
                .flat_map(Owners::iter)
                .any(renames_pods);
            life_cycle.last_pod = (!is_generated).then(|| holder.pod.name.clone());
        }
    }

    /// Only from cluster version 8 on.
    pub(crate) fn life_cycle_mut(&mut self) -> &mut LifeCycle {
        let had_holder = self.had_a_holder();
        let row = Arc::make_mut(self.life_cycle.get_or_insert_default());
        row.had_holder = had_holder;
        row
    }

    /// The second sandbox of its holder, during a live migration.
    pub fn standby(&self) -> Option<&Arc<AttachmentKey>> {
        self.migration.as_ref()?.standby.as_ref()
    }
}

stored! {
    /// Who took a claim's address in the cloud while it stood on no ENI of ours.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Lost {
        /// As far as the cloud says.
        pub owner: Owner = 1,
        /// Ledger time since which it is known.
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
        let (kind, ttl_ms): (u64, u64) = (from.field(1)?, from.field(2)?);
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
