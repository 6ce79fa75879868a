//! Plans the jobs that bring a node in a pool the addresses that its pods need.
//!
//! [`crate::eni_model`] decides where each pod goes. The pure [`Planner`] turns its steps into jobs, and [`Supply`] remembers what was begun.
//! A *set* is one pod's addresses: one of each family that its vSwitch has.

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
pub(super) use shrink::{unused, yielded};

use crate::eni_model::{Class, Need, NodeSpec};
use crate::term::message::Urgent;
use berth_domain::command::Plan;
use berth_domain::id::*;
use berth_domain::row::{Change, Claim, Eni, EniKind, Job};
use berthd_replica::failure::Failure;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

/// Trunk members of one node that are created at the same time. Its slots bound the other ENIs.
pub(super) const CREATES_MAX: usize = 4;
/// What one call of the cloud takes, unless it assigns only IPv4 addresses.
const SETS_PER_JOB: u32 = 10;
/// An ENI is not deleted before it is so old: what has just come is soon wanted again. Pods that wait for its slot or its
/// addresses do not wait for that.
const ENI_YOUNG_MS: u64 = 600_000;
/// A vSwitch that had nothing is not asked again before.
const DRY_MS: u64 = 5_000;
/// After a begin that the ledger refused.
const REFUSED_MS: u64 = 1_000;

/// Where new addresses go.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Intent {
    Create { kind: EniKind, class: Class },
    Assign { vswitch: VSwitchId, eni: EniNumber },
}

/// A job to begin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// The IpAllocator promises the addresses first.
    Fetch {
        intent: Intent,
        sets: u32,
        /// The vSwitch has none free, and may reclaim other nodes' warm ones.
        scarce: bool,
    },
    Unassign(EniNumber, Vec<IpAddr>),
    Delete(EniNumber),
    /// The ENI leaves the node, and keeps its static addresses.
    Detach(EniNumber),
}

/// A job that is not in the ledger yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Proposed {
    Action(Action),
    /// A step of static addresses, onto or off this ENI.
    Move {
        claims: Vec<ClaimId>,
        eni: Option<EniNumber>,
    },
}

/// A static address that a pod waits for.
#[derive(Debug)]
pub(super) struct Incoming {
    pub claim: Arc<Claim>,
    pub need: Need,
    /// Whether it is still safe on its old ENI, and when its ADD came. The lowest gets room first.
    pub rank: (bool, u64),
}

#[derive(Debug, Default)]
pub(super) struct Supply {
    /// ADDs that wait for a new address.
    pub waiting: BTreeMap<Arc<AttachmentKey>, Need>,
    /// ADDs that wait for their static address.
    pub incoming: BTreeMap<Arc<AttachmentKey>, Incoming>,
    /// See [`Planner::vacating`].
    pub vacating: BTreeSet<EniNumber>,
    /// By the number of their request for addresses, or of their proposal.
    pub proposed: BTreeMap<u64, Proposed>,
    /// vSwitches that had nothing free: until when, and whether others' warm ones were asked for too.
    dry: BTreeMap<VSwitchId, Dry>,
    /// The node's, as this actor was told, so that they fit what it was told of addresses: the term's view may be a turn ahead.
    pub enis: BTreeMap<EniNumber, Arc<Eni>>,
    /// As `enis`; also those that take an ENI of this node to elsewhere, as long as it is here.
    pub jobs: BTreeMap<JobId, Arc<Job>>,
    /// Jobs that were marked urgent, and whether for a static pod.
    hurried: BTreeSet<(JobId, bool)>,
    /// Nothing is begun before.
    rest_until_ms: u64,
    /// When each ENI is old enough to go.
    old_at_ms: BTreeMap<EniNumber, u64>,
    /// The last refusal at the account's quota for which other nodes were asked to make room.
    pub room_asked_ms: Option<u64>,
    /// Until then it fetches no warm addresses, because it has made such room.
    pub spared_until_ms: u64,
    /// What is warm, and for how long it has been.
    pub idle: Idle,
}

#[derive(Clone, Debug)]
struct Dry {
    until_ms: u64,
    /// Until then not even others' warm ones could be had.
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
    /// The existing ENI that it changes.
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
        // Whoever led before has begun to warm it up.
        supply.idle = Idle::of_node(!supply.enis.is_empty());
        supply
    }

    /// Replaces the known ENIs and jobs by these, which were just read from the ledger.
    pub fn refresh(&mut self, enis: Vec<Arc<Eni>>, jobs: Vec<Arc<Job>>) {
        self.enis = enis.into_iter().map(|row| (row.number, row)).collect();
        self.jobs = jobs.into_iter().map(|row| (row.id, row)).collect();
    }

    /// An applied change; one of another node does nothing.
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

    /// Whether a step of this claim is on its way to the ledger.
    pub fn is_proposed(&self, claim: ClaimId) -> bool {
        self.proposed
            .values()
            .any(|one| matches!(one, Proposed::Move { claims, .. } if claims.contains(&claim)))
    }

    /// Of all ADDs that wait.
    pub fn needs(&self) -> impl Iterator<Item = &Need> {
        self.waiting
            .values()
            .chain(self.incoming.values().map(|one| &one.need))
    }

    /// Marks the jobs that bring addresses as urgent, each once.
    pub(crate) fn hurry(&mut self, is_static: bool) -> Vec<Urgent> {
        self.hurried.retain(|(id, _)| self.jobs.contains_key(id));
        let brings = self.jobs.values().filter(|job| job.work.brings());
        let brings = brings.map(|job| job.id);
        let new = brings.filter(|id| self.hurried.insert((*id, is_static)));
        new.map(|job| Urgent { job, is_static }).collect()
    }

    /// A vSwitch had nothing.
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

    /// A vSwitch gave something.
    pub(crate) fn clear_dry(&mut self, vswitch: VSwitchId) {
        self.dry.remove(&vswitch);
    }

    /// Pauses all planning after a job's proposal has failed, and returns until when.
    pub(crate) fn rest(&mut self, now_ms: u64) -> u64 {
        self.rest_until_ms = now_ms + REFUSED_MS;
        self.rest_until_ms
    }

    pub(crate) fn rests(&self, now_ms: u64) -> bool {
        now_ms < self.rest_until_ms
    }

    /// Whether a vSwitch has no free address, and whether reclaiming warm ones has failed too.
    pub(crate) fn is_dry(&self, vswitch: VSwitchId, now_ms: u64) -> (bool, bool) {
        let dry = self.dry.get(&vswitch);
        (
            dry.is_some_and(|dry| now_ms < dry.until_ms),
            dry.is_some_and(|dry| now_ms < dry.scarce_until_ms),
        )
    }

    /// The IpAllocator's refusal, if all of these are dry.
    pub(crate) fn why_dry(&self, vswitches: &[VSwitchId], now_ms: u64) -> Option<&Failure> {
        let first = self.dry.get(vswitches.first()?)?;
        vswitches
            .iter()
            .all(|id| self.is_dry(*id, now_ms).0)
            .then_some(&first.why)
    }

    /// When something that rests may be tried again, or an ENI is old enough to go.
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

    /// Notes when each ENI is old enough. One whose row does not say its age counts from now.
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
