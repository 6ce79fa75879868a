//! The input of a plan: the model of the node's ENIs, and what else it takes to turn the model's steps into jobs.

use crate::eni_model::{EniUsage, NodeEnis, NodeSpec, Status};
use crate::term::{CloudErrors, Scope};
use berth_domain::apply::JOB_ADDRESSES_MAX;
use berth_domain::command::Plan;
use berth_domain::id::VSwitchId;
use berth_domain::row::{Claim, Eni, EniState, Job, Step, Work};
use berth_domain::version::{ClusterVersion, INTEGRITY};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

/// A step that has not ended by then is not counted on any more: an attach takes 2 to 5 s.
pub(in crate::eni_manager) const STUCK_MS: u64 = 20_000;

#[derive(Debug)]
pub(in crate::eni_manager) struct Inventory {
    /// The ENIs of `details` come first, then those that are not the node's yet, or no longer.
    pub model: NodeEnis,
    pub details: Vec<EniDetail>,
    /// vSwitches without free addresses. For waiting pods they reclaim other nodes' warm ones.
    pub dry: BTreeSet<VSwitchId>,
    /// vSwitches of which the cloud has refused a batch. A single address may still succeed.
    pub tight: BTreeSet<VSwitchId>,
    /// vSwitches of which one call can fill an ENI.
    pub bulk: BTreeSet<VSwitchId>,
    /// How many more members may be begun now; 0 until the trunk is attached.
    pub member_creates: usize,
    /// No job may bring anything for now.
    pub is_blocked: bool,
    /// The budget of calls is low, so nothing is returned.
    pub keeps_all: bool,
    pub version: ClusterVersion,
}

#[derive(Clone, Debug)]
pub(in crate::eni_manager) struct EniDetail {
    pub row: Arc<Eni>,
    /// Its warm addresses of both families that no ADD has chosen.
    pub warm: Vec<IpAddr>,
    /// Static addresses whose pods are away, claim by claim.
    pub parked: Vec<Vec<IpAddr>>,
    /// Addresses that the cloud no longer has on it, and warm ones that an administrator wants.
    pub missing: Vec<IpAddr>,
    /// Addresses that a delayed call may still take off it, so they must not come back.
    pub left: Vec<IpAddr>,
    /// How many of its places belong to jobs that its deletion would end.
    pub in_doubt: u32,
    /// A job may begin: it exists, is Berth's to change, and no call about it is under way.
    pub is_ready: bool,
    /// It goes as soon as it is unused, whatever its age: it was changed in the cloud, or is detached.
    pub is_dispensable: bool,
    /// It is old enough to be deleted although nobody waits for its slot.
    pub is_old: bool,
}

impl Inventory {
    pub fn enis(&self) -> impl Iterator<Item = (&EniUsage, &EniDetail)> + Clone {
        self.model.enis.iter().zip(&self.details)
    }

    /// The claims that one job assigns: the first, and as many others as a call takes. One refused address fails the whole call, so
    /// a claim goes alone if it is lost, or after a refusal.
    pub fn batch<'a>(
        &self,
        first: &'a Claim,
        others: impl Iterator<Item = &'a Claim>,
    ) -> Vec<&'a Claim> {
        let most = if self.version < INTEGRITY
            || first.lost.is_some()
            || self.tight.contains(&first.vswitch)
        {
            1
        } else if self.bulk.contains(&first.vswitch) {
            Plan::ASSIGN_IPV4_MAX
        } else {
            JOB_ADDRESSES_MAX
        };
        let mut taken = BTreeSet::from([first.id]);
        let others = others.filter(|claim| claim.lost.is_none() && taken.insert(claim.id));
        [first].into_iter().chain(others).take(most).collect()
    }

    /// Whether a shared ENI that has to leave its node is kept, because it holds static addresses.
    pub fn detaches(&self, eni: &EniDetail) -> bool {
        self.version >= INTEGRITY
            && eni
                .parked
                .iter()
                .any(|addresses| !addresses.contains(&eni.row.primary))
    }
}

impl EniDetail {
    /// An ENI without addresses or jobs.
    pub fn new(row: &Arc<Eni>, errors: &CloudErrors) -> Self {
        Self {
            row: Arc::clone(row),
            warm: Vec::new(),
            parked: Vec::new(),
            missing: errors.drift.missing_on(row.number).collect(),
            left: Vec::new(),
            in_doubt: 0,
            is_ready: matches!(row.state, EniState::InUse | EniState::Kept),
            is_dispensable: false,
            is_old: false,
        }
    }

    /// Takes the addresses with an EIP out of the warm and parked ones, each with an IPv6 partner, and counts them. They keep their
    /// places as a pod's do, because the cloud does not say what an unassign does to an EIP.
    pub fn set_eips_aside(&mut self, errors: &CloudErrors) -> u32 {
        // A claim's own ENI takes the EIP along.
        let is_pinned = |addresses: &mut Vec<IpAddr>| {
            !addresses.contains(&self.row.primary)
                && addresses.iter().any(|at| errors.eips.contains_key(at))
        };
        let pinned = self.parked.extract_if(.., is_pinned).count();
        let count = self
            .warm
            .extract_if(.., |at| errors.eips.contains_key(at))
            .count();
        for _ in 0..count {
            if let Some(partner) = self.warm.iter().rposition(IpAddr::is_ipv6) {
                self.warm.remove(partner);
            }
        }
        (count + pinned) as u32
    }

    /// Counts the addresses of one of its jobs. A job that only waits out its doubt does not keep others from beginning.
    pub fn count_job(&mut self, usage: &mut EniUsage, job: &Job, ledger_ms: u64) {
        let is_stuck = is_stuck(job, ledger_ms);
        let brings = !is_stuck
            && matches!(
                job.step,
                Step::Create
                    | Step::Attach
                    | Step::AwaitAttached
                    | Step::AssignIpv4
                    | Step::AssignIpv6
            );
        let sets = sets(&job.addresses);
        match self.row.state {
            EniState::Leaving if is_stuck => usage.status = Status::Stuck,
            EniState::Leaving => {}
            // A call in doubt may keep these places for a quarter of an hour.
            EniState::InUse | EniState::Kept if is_stuck => usage.pods += sets,
            _ if job.claim.is_some() && job.work.brings() => usage.pods += sets,
            _ if brings => usage.warm += sets,
            _ => usage.pending += sets,
        }
        if job.yields_to_deletion() {
            self.in_doubt += sets;
        }
        self.left.extend(&job.left);
        self.is_ready &= match job.work {
            Work::Assign => !brings,
            Work::Unassign => job.step == Step::AwaitUnassigned,
            Work::CreateEni | Work::DeleteEni | Work::MoveEni => false,
        };
    }

    /// Whether the ledger would delete it, with the static addresses that it holds.
    pub fn is_deletable(&self, usage: &EniUsage) -> bool {
        self.is_ready && usage.pods + usage.pending <= self.in_doubt
    }

    /// See [`EniUsage::limit`]. After the pause that follows a refusal, one more address is tried.
    pub fn limit(
        &self,
        usage: &EniUsage,
        spec: &NodeSpec,
        errors: &CloudErrors,
        now_ms: u64,
    ) -> Option<u32> {
        let itself = Scope::Eni(self.row.node, self.row.number);
        let more = u32::from(errors.rests(itself, now_ms).is_none());
        errors
            .was_refused(itself)
            .then(|| spec.addresses_per_eni.min(usage.load() + more))
    }

    /// One address of each warm set.
    pub fn warm_ipv4(&self) -> impl Iterator<Item = IpAddr> {
        self.warm.iter().copied().filter(IpAddr::is_ipv4)
    }
}

pub(in crate::eni_manager) fn is_stuck(job: &Job, ledger_ms: u64) -> bool {
    ledger_ms >= job.step_since_ms + STUCK_MS
}

/// How many places of an ENI these addresses take.
pub(in crate::eni_manager) fn sets(addresses: &[IpAddr]) -> u32 {
    let ipv4 = addresses.iter().filter(|at| at.is_ipv4()).count();
    ipv4.max(addresses.len() - ipv4) as u32
}
