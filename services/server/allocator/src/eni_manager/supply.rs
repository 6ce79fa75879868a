//! Plans the cloud jobs that give a node in a pool the addresses that its pods need.
//!
//! [`crate::eni_model`] decides which ENI each pod goes on. The [`Planner`], which does no I/O,
//! turns those decisions into jobs. [`Supply`] tracks the jobs that were started.
//!
//! A *set* is the addresses of one pod interface: one for each IP family of its vSwitch.

pub(crate) mod detached;
mod grow;
mod idle;
mod inventory;
mod shrink;

#[cfg(test)]
mod tests;

pub(super) use grow::Planner;
pub(super) use idle::{Counts, Idle};
pub(super) use inventory::{EniDetail, Inventory, STUCK_MS, is_stuck, sets};
pub(super) use shrink::{jobs_to_yield, unused};

use crate::eni_model::{Class, Need, NodeSpec};
use crate::term::message::Urgent;
use berth_domain::command::Plan;
use berth_domain::id::*;
use berth_domain::row::{Change, Claim, Eni, EniKind, Job};
use berthd_replica::failure::Failure;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

/// The maximum number of trunk member ENIs that one node creates at the same time. Other ENIs are
/// already limited by the node's ENI slots.
pub(super) const CREATES_MAX: usize = 4;
/// The maximum number of address sets (one per pod) that one cloud job adds. This is the limit of a
/// single API call. A call that assigns only IPv4 addresses has a higher limit.
const SETS_PER_JOB: u32 = 10;
/// The minimum age at which an unused ENI is deleted, because a recently needed ENI is likely to be
/// needed again. The limit does not apply if pods are waiting for the ENI's slot or addresses.
const ENI_YOUNG_MS: u64 = 600_000;
/// How long a node waits before it requests addresses again from a vSwitch that had none.
const DRY_MS: u64 = 5_000;
/// How long planning pauses after the ledger has rejected a new cloud job.
const REFUSED_MS: u64 = 1_000;

/// The destination of new addresses: a new ENI, or an existing one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Intent {
    Create { kind: EniKind, class: Class },
    Assign { vswitch: VSwitchId, eni: EniNumber },
}

/// A cloud job that the planner has decided to start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// Adds new addresses to the node. They are first requested from the vSwitch's `IpAllocator`.
    Fetch {
        intent: Intent,
        sets: u32,
        /// True if the vSwitch has no free addresses, and may reclaim other nodes' warm
        /// (pre-allocated) ones for this request.
        scarce: bool,
    },
    Unassign(EniNumber, Vec<IpAddr>),
    Delete(EniNumber),
    /// Detaches the ENI from the node without deleting it, so that it keeps its static addresses.
    Detach(EniNumber),
}

/// A cloud job that has been planned, but is not in the ledger yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Proposed {
    Action(Action),
    /// A step that moves the static addresses of these claims onto or off an ENI.
    Move {
        claims: Vec<ClaimId>,
        eni: Option<EniNumber>,
    },
}

/// A static address that must be moved to this node for a waiting pod.
#[derive(Debug)]
pub(super) struct Incoming {
    pub claim: Arc<Claim>,
    pub need: Need,
    /// Determines the order in which incoming addresses get room on an ENI, lowest first. The first
    /// element is true if the address is still safe on its old ENI, so addresses that are on no ENI
    /// go first. The second element is the time at which the ADD arrived.
    pub rank: (bool, u64),
}

/// A node's ENIs and cloud jobs, the ADDs that are waiting for them, and the timers that pause
/// planning.
#[derive(Debug, Default)]
pub(super) struct Supply {
    /// The ADDs that are waiting for a new address, with their requirements.
    pub waiting: BTreeMap<Arc<AttachmentKey>, Need>,
    /// The ADDs that are waiting for their static address to be moved here.
    pub incoming: BTreeMap<Arc<AttachmentKey>, Incoming>,
    /// The ENIs that are being emptied, because their slots are needed for other ENIs. They get no
    /// new pods. See [`Planner::vacating`].
    pub vacating: BTreeSet<EniNumber>,
    /// The planned jobs that are not in the ledger yet, by the number of their address request or
    /// proposal.
    pub proposed: BTreeMap<u64, Proposed>,
    /// The vSwitches that recently had no free address, and how long to avoid asking each again.
    dry: BTreeMap<VSwitchId, Dry>,
    /// The node's ENIs. They are updated from the same messages as the actor's copy of the
    /// addresses, so the two are always consistent. The leader's shared view of the ledger may be
    /// newer than both.
    pub enis: BTreeMap<EniNumber, Arc<Eni>>,
    /// The node's cloud jobs, updated in the same way as `enis`. This includes jobs that move an
    /// ENI to another node, as long as it is still here.
    pub jobs: BTreeMap<JobId, Arc<Job>>,
    /// The jobs that have already been reported to the cloud actor as urgent. The flag is true if
    /// the report was for a static address.
    reported_urgent: BTreeSet<(JobId, bool)>,
    /// The monotonic time before which no new job is started.
    rest_until_ms: u64,
    /// Maps each ENI to the monotonic time at which it is old enough to be deleted.
    old_at_ms: BTreeMap<EniNumber, u64>,
    /// The time of the last ENI quota error that this node has reacted to. It reacts by asking all
    /// nodes to delete unused ENIs.
    pub room_asked_ms: Option<u64>,
    /// The monotonic time until which the node pre-allocates no addresses, because it has deleted
    /// ENIs to free quota for a waiting pod.
    pub spared_until_ms: u64,
    /// Tracks how long the node's warm (pre-allocated) addresses have been unused.
    pub idle: Idle,
}

#[derive(Clone, Debug)]
struct Dry {
    until_ms: u64,
    /// The monotonic time until which the vSwitch is treated as completely exhausted. Until then,
    /// even taking back other nodes' warm (pre-allocated) addresses is assumed not to help.
    scarce_until_ms: u64,
    why: Failure,
}

impl Intent {
    pub fn vswitch(&self) -> VSwitchId {
        match self {
            Self::Create { class, .. } => class.vswitch,
            Self::Assign { vswitch, .. } => *vswitch,
        }
    }

    pub fn plan(&self, addresses: Vec<IpAddr>, spec: &NodeSpec) -> Plan {
        match self {
            Self::Create { kind, class } => Plan::CreateEni {
                vswitch: class.vswitch,
                kind: *kind,
                security_groups: spec.groups_or_pools(&class.groups).to_vec(),
                addresses,
                has_own_groups: *kind != EniKind::Member && !class.groups.is_empty(),
            },
            Self::Assign { eni, .. } => Plan::Assign {
                eni: *eni,
                addresses,
            },
        }
    }
}

impl Proposed {
    /// Returns the existing ENI that the job changes, if any.
    pub fn eni(&self) -> Option<EniNumber> {
        match self {
            Self::Move { eni, .. } => *eni,
            Self::Action(Action::Unassign(eni, _) | Action::Delete(eni) | Action::Detach(eni)) => {
                Some(*eni)
            }
            Self::Action(Action::Fetch { intent, .. }) => match intent {
                Intent::Assign { eni, .. } => Some(*eni),
                Intent::Create { .. } => None,
            },
        }
    }
}

impl Supply {
    pub fn new(enis: Vec<Arc<Eni>>, jobs: Vec<Arc<Job>>) -> Self {
        let mut supply = Self::default();
        supply.refresh(enis, jobs);
        // Skip the initial warm-up if the node already has ENIs, because a previous leader has
        // started it.
        supply.idle = Idle::new(!supply.enis.is_empty());
        supply
    }

    /// Replaces the stored ENIs and jobs with those just read from the ledger.
    pub fn refresh(&mut self, enis: Vec<Arc<Eni>>, jobs: Vec<Arc<Job>>) {
        self.enis = enis.into_iter().map(|row| (row.number, row)).collect();
        self.jobs = jobs.into_iter().map(|row| (row.id, row)).collect();
    }

    /// Updates the stored ENIs and jobs from a ledger change. Changes that concern only other nodes
    /// have no effect.
    pub fn observe(&mut self, node: NodeId, change: &Change) {
        match change {
            Change::Eni { number, after, .. } => {
                match after.as_ref().filter(|row| row.node == node) {
                    Some(row) => self.enis.insert(*number, Arc::clone(row)),
                    None => self.enis.remove(number),
                };
            }
            Change::Job { id, after, .. } => {
                let leaves = |row: &Job| row.from.as_ref().is_some_and(|from| from.node == node);
                let ours = |row: &&Arc<Job>| row.node == node || leaves(row);
                match after.as_ref().filter(ours) {
                    Some(row) => self.jobs.insert(*id, Arc::clone(row)),
                    None => self.jobs.remove(id),
                };
            }
            _ => {}
        }
    }

    /// Returns true if a job that moves this claim's address has been proposed, but is not in the
    /// ledger yet.
    pub fn is_proposed(&self, claim: ClaimId) -> bool {
        self.proposed.values().any(
            |proposed| matches!(proposed, Proposed::Move { claims, .. } if claims.contains(&claim)),
        )
    }

    /// Returns the requirements of all ADDs that are waiting for a new or a static address.
    pub fn needs(&self) -> impl Iterator<Item = &Need> {
        self.waiting
            .values()
            .chain(self.incoming.values().map(|incoming| &incoming.need))
    }

    /// Returns a notice for each job that adds addresses to the node, to tell the cloud actor that
    /// the job is urgent. Each notice is returned only once.
    pub(crate) fn new_urgency_notices(&mut self, is_static: bool) -> Vec<Urgent> {
        self.reported_urgent
            .retain(|(id, _)| self.jobs.contains_key(id));
        let brings = self
            .jobs
            .values()
            .filter(|job| job.work.adds_addresses())
            .map(|job| job.id);
        let new = brings.filter(|id| self.reported_urgent.insert((*id, is_static)));
        new.map(|job| Urgent { job, is_static }).collect()
    }

    /// Records that a vSwitch had no free address. `scarce` is true if reclaiming other nodes' warm
    /// (pre-allocated) addresses was tried too.
    pub(crate) fn mark_dry(&mut self, vswitch: VSwitchId, scarce: bool, why: Failure, now_ms: u64) {
        let until_ms = now_ms + DRY_MS;
        let before = self.dry.get(&vswitch).map_or(0, |dry| dry.scarce_until_ms);
        let dry = Dry {
            until_ms,
            scarce_until_ms: if scarce { until_ms } else { before },
            why,
        };
        self.dry.insert(vswitch, dry);
    }

    /// Records that a vSwitch has granted addresses again.
    pub(crate) fn clear_dry(&mut self, vswitch: VSwitchId) {
        self.dry.remove(&vswitch);
    }

    /// Pauses all planning after a job's proposal has failed, and returns the time at which the
    /// pause ends.
    pub(crate) fn pause(&mut self, now_ms: u64) -> u64 {
        self.rest_until_ms = now_ms + REFUSED_MS;
        self.rest_until_ms
    }

    pub(crate) fn is_paused(&self, now_ms: u64) -> bool {
        now_ms < self.rest_until_ms
    }

    /// Returns two flags: whether the vSwitch recently had no free address, and whether reclaiming
    /// other nodes' warm (pre-allocated) addresses failed too.
    pub(crate) fn is_dry(&self, vswitch: VSwitchId, now_ms: u64) -> (bool, bool) {
        let dry = self.dry.get(&vswitch);
        (
            dry.is_some_and(|dry| now_ms < dry.until_ms),
            dry.is_some_and(|dry| now_ms < dry.scarce_until_ms),
        )
    }

    /// Returns the `IpAllocator`'s error for the first vSwitch, if all of these vSwitches recently
    /// had no free address.
    pub(crate) fn why_dry(&self, vswitches: &[VSwitchId], now_ms: u64) -> Option<&Failure> {
        let first = self.dry.get(vswitches.first()?)?;
        vswitches
            .iter()
            .all(|id| self.is_dry(*id, now_ms).0)
            .then_some(&first.why)
    }

    /// Returns the next time at which a pause ends, or an ENI or a surplus address becomes old
    /// enough to be released.
    pub(crate) fn next_try_ms(&self, now_ms: u64) -> Option<u64> {
        let dry = self.dry.values().map(|dry| dry.until_ms);
        let rest = [self.rest_until_ms, self.spared_until_ms];
        let old = self.old_at_ms.values().copied();
        dry.chain(rest)
            .chain(old)
            .chain(self.idle.due_ms())
            .filter(|at_ms| *at_ms > now_ms)
            .min()
    }

    /// Records when each ENI will be old enough to be deleted. If the ledger has no creation time
    /// for an ENI, its age counts from now.
    pub(crate) fn note_ages(&mut self, now_ms: u64, ledger_ms: u64) {
        self.old_at_ms
            .retain(|number, _| self.enis.contains_key(number));
        for row in self.enis.values() {
            let age_ms = row
                .planned_at_ms
                .map_or(0, |at_ms| ledger_ms.saturating_sub(at_ms));
            self.old_at_ms
                .entry(row.number)
                .or_insert(now_ms + ENI_YOUNG_MS.saturating_sub(age_ms));
        }
    }

    pub fn is_old(&self, eni: EniNumber, now_ms: u64) -> bool {
        self.old_at_ms
            .get(&eni)
            .is_some_and(|at_ms| now_ms >= *at_ms)
    }
}
