//! The planner's input: the model of a node's ENIs, and the details needed to turn the model's
//! steps into cloud jobs.

use crate::eni_model::{EniUsage, NodeEnis, NodeSpec, Status};
use crate::term::{CloudErrors, Scope};
use berth_domain::apply::JOB_ADDRESSES_MAX;
use berth_domain::command::Plan;
use berth_domain::id::VSwitchId;
use berth_domain::row::{Claim, Eni, EniState, Job, Step, Work};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

/// The time after which a cloud job's step counts as stuck, so that planning no longer relies on
/// it. For comparison, an attach takes 2 to 5 s.
pub(in crate::eni_manager) const STUCK_MS: u64 = 20_000;

#[derive(Debug)]
pub(in crate::eni_manager) struct Inventory {
    /// The model of the node's ENIs. The ENIs in `details` come first, in the same order. They are
    /// followed by ENIs that are only proposed, or are moving to another node.
    pub model: NodeEnis,
    pub details: Vec<EniDetail>,
    /// The vSwitches that have no free addresses. A waiting pod can still get an address from such
    /// a vSwitch, if another node gives back a warm (pre-allocated) one.
    pub dry: BTreeSet<VSwitchId>,
    /// The vSwitches in which the cloud has rejected a request for several addresses. A request for
    /// a single address may still succeed.
    pub tight: BTreeSet<VSwitchId>,
    /// The vSwitches in which a single API call can fill a whole ENI, because they are IPv4-only.
    pub bulk: BTreeSet<VSwitchId>,
    /// How many more trunk member ENIs may be created now. This is 0 until the trunk ENI is
    /// attached.
    pub member_creates: usize,
    /// True if no job may currently add ENIs or addresses to the node.
    pub is_blocked: bool,
    /// True if no addresses or ENIs should be released, because calls are restricted while the
    /// cloud API is failing.
    pub keeps_all: bool,
}

#[derive(Clone, Debug)]
pub(in crate::eni_manager) struct EniDetail {
    pub row: Arc<Eni>,
    /// The ENI's warm (pre-allocated) IPv4 and IPv6 addresses that no ADD has chosen.
    pub warm: Vec<IpAddr>,
    /// The static addresses on the ENI that no pod is currently using, grouped by claim.
    pub parked: Vec<Vec<IpAddr>>,
    /// The addresses to remove from the ENI: those that are missing in the cloud, and warm
    /// (pre-allocated) ones that are earmarked or that an administrator wants freed.
    pub missing: Vec<IpAddr>,
    /// The addresses that a delayed unassign call may still remove from this ENI. They must not be
    /// assigned to it again yet.
    pub left: Vec<IpAddr>,
    /// The number of address sets that are on the ENI, but are not recorded in the ledger. A set is
    /// the addresses for one pod. No pod gets these sets, because they may belong to claims that
    /// were lost in a recovery.
    pub withheld: u32,
    /// The number of address sets that are tied up in jobs whose outcome is unknown. Deleting the
    /// ENI would end those jobs.
    pub in_doubt: u32,
    /// True if a new job may start on this ENI: it exists, Berth may change it, and no call for it
    /// is in progress.
    pub is_ready: bool,
    /// True if the ENI should be deleted as soon as it is unused, regardless of its age. This
    /// applies if it was changed outside Berth, or is detached.
    pub is_dispensable: bool,
    /// True if the ENI is old enough to be deleted even though no pod is waiting for its slot.
    pub is_old: bool,
}

impl Inventory {
    pub fn enis(&self) -> impl Iterator<Item = (&EniUsage, &EniDetail)> + Clone {
        self.model.enis.iter().zip(&self.details)
    }

    /// Selects the claims whose addresses one job should assign: `first`, and as many of `others`
    /// as one API call accepts.
    ///
    /// One rejected address fails the whole call. So a claim is assigned alone if another resource
    /// has taken its address, or if the cloud has already rejected a batch in this vSwitch.
    pub fn batch<'a>(
        &self,
        first: &'a Claim,
        others: impl Iterator<Item = &'a Claim>,
    ) -> Vec<&'a Claim> {
        let most = if first.lost.is_some() || self.tight.contains(&first.vswitch) {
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

    /// Decides how to remove a shared ENI from its node. Returns true if the ENI holds static
    /// addresses, and so should be detached instead of deleted.
    pub fn detaches(&self, eni: &EniDetail) -> bool {
        eni.parked
            .iter()
            .any(|addresses| !addresses.contains(&eni.row.primary))
    }
}

impl EniDetail {
    /// Creates the details for an ENI, without counting any addresses or jobs yet.
    pub fn new(row: &Arc<Eni>, errors: &CloudErrors) -> Self {
        Self {
            row: Arc::clone(row),
            warm: Vec::new(),
            parked: Vec::new(),
            missing: errors.drift.missing_on(row.number).collect(),
            left: Vec::new(),
            withheld: (row.id.as_ref()).map_or(0, |id| errors.drift.withheld_sets(id.as_str())),
            in_doubt: 0,
            is_ready: matches!(row.state, EniState::InUse | EniState::Kept),
            is_dispensable: false,
            is_old: false,
        }
    }

    /// Keeps the planner from touching unused addresses that have an elastic IP (EIP). The cloud
    /// does not document what happens to the EIP when its address is unassigned.
    ///
    /// This removes those addresses from `warm` and `parked`, each with an IPv6 partner. It returns
    /// the number of removed sets, which the caller counts as being in use.
    pub fn set_eips_aside(&mut self, errors: &CloudErrors) -> u32 {
        // A static address that is the ENI's primary address is not set aside. It moves together
        // with the ENI, and its EIP moves too.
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

    /// Adds the addresses of one of the ENI's cloud jobs to `usage`, and updates `is_ready`. A job
    /// normally blocks new jobs on its ENI. The exception is a job that is only waiting in case an
    /// earlier call still takes effect.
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
            // Count a stuck job's addresses as in use. After a call with an unknown outcome, they
            // may take up room on the ENI for 15 minutes.
            EniState::InUse | EniState::Kept if is_stuck => usage.pods += sets,
            _ if job.claim.is_some() && job.work.adds_addresses() => usage.pods += sets,
            _ if brings => usage.warm += sets,
            _ => usage.pending += sets,
        }
        if job.is_cancelled_by_eni_deletion() {
            self.in_doubt += sets;
        }
        self.left.extend(&job.left);
        self.is_ready &= match job.work {
            Work::Assign => !brings,
            Work::Unassign => job.step == Step::AwaitUnassigned,
            Work::CreateEni | Work::DeleteEni | Work::MoveEni => false,
        };
    }

    /// Returns true if the ledger would allow the ENI to be deleted. Idle static addresses on the
    /// ENI do not prevent that.
    pub fn is_deletable(&self, usage: &EniUsage) -> bool {
        self.is_ready && usage.pods + usage.pending <= self.in_doubt
    }

    /// Returns the ENI's address limit if it is lower than usual. See [`EniUsage::limit`].
    ///
    /// There are two causes. First, addresses that are withheld from pods after a recovery take up
    /// room. Second, the cloud may have refused to assign another address to this ENI. The limit is
    /// then the ENI's current number of addresses. After a backoff, the limit rises by one to allow
    /// another attempt.
    pub fn limit(
        &self,
        usage: &EniUsage,
        spec: &NodeSpec,
        errors: &CloudErrors,
        now_ms: u64,
    ) -> Option<u32> {
        let itself = Scope::Eni(self.row.node, self.row.number);
        let more = u32::from(errors.pause_of(itself, now_ms).is_none());
        let room = spec.addresses_per_eni.saturating_sub(self.withheld);
        if errors.was_refused(itself) {
            Some(room.min(usage.load() + more))
        } else {
            (self.withheld > 0).then_some(room)
        }
    }

    /// Returns the number of warm (pre-allocated) addresses that have no partner in the other IP
    /// family. A dual-stack pod needs both an IPv4 and an IPv6 address, so no pod can take them.
    /// For example, if two IPv4 addresses are withheld after a recovery, two IPv6 addresses are
    /// left over. Call this only for a dual-stack vSwitch.
    pub fn unpaired(&self) -> u32 {
        if self.withheld == 0 {
            return 0;
        }
        let ipv4 = self.warm_ipv4().count();
        ipv4.abs_diff(self.warm.len() - ipv4) as u32
    }

    /// Returns the IPv4 address of each warm (pre-allocated) address set.
    pub fn warm_ipv4(&self) -> impl Iterator<Item = IpAddr> {
        self.warm.iter().copied().filter(IpAddr::is_ipv4)
    }
}

pub(in crate::eni_manager) fn is_stuck(job: &Job, ledger_ms: u64) -> bool {
    ledger_ms >= job.step_since_ms + STUCK_MS
}

/// Returns how many pods these addresses can serve. An IPv4 address and an IPv6 address serve one
/// pod together.
pub(in crate::eni_manager) fn sets(addresses: &[IpAddr]) -> u32 {
    let ipv4 = addresses.iter().filter(|at| at.is_ipv4()).count();
    ipv4.max(addresses.len() - ipv4) as u32
}
