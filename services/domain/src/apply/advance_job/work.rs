//! A working copy of a cloud job, which collects the changes that result from one step.

use crate::apply::{Context, Decision, begin_job, ending, recovering};
use crate::id::{NodeId, Owner};
use crate::legacy;
use crate::outcome::Outcome;
use crate::row::{
    AddressState, CALL_LIFE_MS, Cause, Change, Claim, Eni, EniState, Job, LateDetach, Lost,
    NO_NODE, Node, OnEni, Step, Work,
};
use std::net::IpAddr;
use std::sync::Arc;

/// Modifiable copies of a cloud job and its ENI, together with the address changes collected so
/// far.
pub(super) struct JobUpdate<'a> {
    context: &'a Context<'a>,
    before: &'a Arc<Job>,
    eni_before: &'a Arc<Eni>,
    pub(super) job: Job,
    pub(super) eni: Eni,
    changes: Vec<Change>,
    ended: bool,
    eni_ended: bool,
    /// The new value for the `lost` field of the job's claim. The outer `None` leaves the field
    /// unchanged.
    lost: Option<Option<Lost>>,
}

// === impl Working ===

impl<'a> JobUpdate<'a> {
    pub(super) fn new(context: &'a Context, job: &'a Arc<Job>, eni: &'a Arc<Eni>) -> Self {
        Self {
            context,
            before: job,
            eni_before: eni,
            job: (**job).clone(),
            eni: (**eni).clone(),
            changes: Vec::new(),
            ended: false,
            eni_ended: false,
            lost: None,
        }
    }

    /// Moves the job to `step`, and resets its attempt counter and last error.
    pub(super) fn go_to_step(&mut self, step: Step) {
        self.job.step = step;
        self.job.attempt = 0;
        self.job.step_since_ms = self.context.now_ms;
        self.job.trouble = None;
    }

    /// Moves the job to `step` as a new attempt, after a call failed with `cause`.
    pub(super) fn retry_from(&mut self, step: Step, cause: Cause) {
        let attempt = self.job.attempt.saturating_add(1);
        self.go_to_step(step);
        self.job.attempt = attempt;
        self.job.trouble = Some(cause);
    }

    pub(super) fn record_failure(&mut self, cause: Cause) {
        self.job.trouble = Some(cause);
    }

    /// Records that a call has an unknown outcome, and may still take effect during the next
    /// `CALL_LIFE_MS`.
    pub(super) fn mark_in_doubt(&mut self) {
        self.job.doubt_until_ms = Some(self.context.now_ms.saturating_add(CALL_LIFE_MS));
    }

    pub(super) fn clear_doubt(&mut self) {
        self.job.doubt_until_ms = None;
    }

    /// Returns true if an earlier call with an unknown outcome may still take effect.
    pub(super) fn is_in_doubt(&self) -> bool {
        let until_ms = self.job.doubt_until_ms;
        until_ms.is_some_and(|until_ms| until_ms > self.context.now_ms)
    }

    /// Returns the node's current row from the ledger.
    pub(super) fn node(&self, id: NodeId) -> Option<&'a Arc<Node>> {
        self.context.ledger.node(id)
    }

    /// Copies the risk of a delayed detach from the job to the ENI's row.
    ///
    /// If a detach call has an unknown outcome, it may still take effect. So the ENI must not
    /// return to that instance until the call has expired. If there are such calls for two
    /// different instances, the ENI must avoid all instances until then.
    pub(super) fn remember_late_detach(&mut self) {
        let now_ms = self.context.now_ms;
        let before = { self.eni.late_detach.take() }.filter(|late| now_ms < late.until_ms);
        let until_ms = self.job.doubt_until_ms.filter(|_| self.is_in_doubt());
        self.clear_doubt();
        let instance = self.job.from.as_ref().map(|from| from.instance.clone());
        self.eni.late_detach = match (before, until_ms) {
            (before, None) => before,
            (None, Some(until_ms)) => Some(LateDetach { instance, until_ms }),
            (Some(before), Some(until_ms)) => Some(LateDetach {
                instance: instance.filter(|current| before.instance.as_ref() == Some(current)),
                until_ms: until_ms.max(before.until_ms),
            }),
        };
    }

    /// Returns true if any of the job's addresses still belongs to a claim.
    pub(super) fn is_for_a_claim(&self) -> bool {
        let mut addresses = self.job.addresses.iter();
        addresses.any(|at| self.context.ledger.claim_with(*at).is_some())
    }

    /// Returns true if a delayed detach call could remove the ENI from its target node.
    pub(super) fn has_late_detach_risk(&self) -> bool {
        let late = &self.eni.late_detach;
        let node = self.node(self.eni.node);
        let now_ms = self.context.now_ms;
        let threatens =
            |late: &LateDetach, node: &Node| late.may_detach_from(&node.identity, now_ms);
        { late.as_ref().zip(node) }.is_some_and(|(late, node)| threatens(late, node))
    }

    /// Returns the job's claim, or `None` if the claim no longer has any of the job's addresses.
    fn claim(&self) -> Option<&'a Arc<Claim>> {
        let claim = self.context.ledger.claim(self.before.claim?)?;
        let mut addresses = self.before.addresses.iter();
        let has_one = addresses.any(|at| claim.addresses.contains(at));
        has_one.then_some(claim)
    }

    /// Sorts addresses of one IP family by how well they pair with `assigned`, which holds the
    /// addresses of the other family that are on the ENI.
    ///
    /// A static address pairs only with the other address of the same claim. So the order is:
    /// static addresses whose partner is in `assigned`, then dynamic addresses, then the remaining
    /// static ones.
    pub(super) fn partners_first(
        &self,
        mut addresses: Vec<IpAddr>,
        assigned: &[IpAddr],
    ) -> Vec<IpAddr> {
        addresses.sort_by_key(|at| match self.context.ledger.claim_with(*at) {
            Some(claim) if claim.addresses.iter().any(|at| assigned.contains(at)) => 0,
            None => 1,
            Some(_) => 2,
        });
        addresses
    }

    /// Records that an address of the job's claim was taken by `owner`, which is another resource
    /// in the cloud.
    ///
    /// Does nothing if the job covers several claims, because it is unknown which of them is
    /// affected. Those claims are later retried one by one.
    pub(super) fn mark_claim_lost(&mut self, owner: &Owner) {
        if self
            .claim()
            .is_some_and(|claim| self.before.addresses.len() > claim.addresses.len())
        {
            return;
        }
        let before = self.claim().and_then(|claim| claim.lost.as_ref());
        self.lost = Some(Some(Lost {
            owner: owner.clone(),
            since_ms: before.map_or(self.context.now_ms, |lost| lost.since_ms),
        }));
    }

    fn claim_changed(&self) -> Option<Change> {
        let before = self.claim()?;
        let lost = self.lost.clone()?;
        (before.lost != lost).then(|| Change::Claim {
            id: before.id,
            before: Some(before.clone()),
            after: Some(Arc::new(Claim {
                lost,
                ..(**before).clone()
            })),
        })
    }

    /// Records that the cloud has confirmed these addresses on the ENI, and removes them from the
    /// job. Dynamic addresses become warm (pre-allocated). Static addresses are kept for their
    /// claim.
    pub(super) fn mark_on_eni(&mut self, addresses: &[IpAddr]) {
        if !addresses.is_empty() {
            self.lost = Some(None);
        }
        let node = self.eni.node;
        let eni = self.eni.id.clone();
        let on = eni.clone().map(|eni| OnEni { node, eni });
        let after = AddressState::Idle { node, eni };
        let held = self.held_state_for(on);
        self.set_states(addresses, |at| held(at).unwrap_or_else(|| after.clone()));
        self.remove_from_job(addresses);
    }

    /// Records that the cloud has confirmed that these addresses are not on the ENI, and removes
    /// them from the job.
    ///
    /// Static addresses stay with their claim, and addresses in `foreign` are marked as used
    /// outside Berth. The rest become free. If their node was removed, they first wait for the
    /// cooling period.
    pub(super) fn free(&mut self, addresses: &[IpAddr], foreign: &[IpAddr]) {
        let is_parking =
            self.eni.node == NO_NODE && !matches!(self.job.work, Work::DeleteEni | Work::MoveEni);
        let node_gone = !is_parking && self.context.ledger.node(self.eni.node).is_none();
        let after = if node_gone {
            ending::cooling(self.context, self.eni.vswitch, self.eni.node, None)
        } else {
            AddressState::Free {
                since: self.context.revision,
            }
        };
        let held = self.held_state_for(None);
        self.set_states(addresses, |address| match held(address) {
            // A static address stays with its claim even if something else in the cloud took it.
            // The claim will try to get it again.
            Some(held) => held,
            None if foreign.contains(&address) => AddressState::Foreign,
            None => after.clone(),
        });
        self.remove_from_job(addresses);
    }

    /// Returns the job's static addresses to their claim, without waiting for the job to end.
    ///
    /// The addresses have left the ENI, but an earlier call to remove them may still take effect.
    /// So the job lists them in `left`, which keeps them from returning to this ENI too early.
    pub(super) fn release_claimed_early(&mut self) {
        let addresses = self.job.addresses.clone();
        let mut claims = addresses
            .iter()
            .map(|at| self.context.ledger.claim_with(*at));
        if self.job.claim.is_some() && claims.all(|claim| claim.is_some()) {
            self.free(&addresses, &[]);
            self.job.left.extend(addresses);
        }
    }

    /// Returns a function that maps an address to its new state. A static address becomes `Held` on
    /// the ENI `on`. A dynamic address maps to `None`.
    fn held_state_for(
        &self,
        on: Option<OnEni>,
    ) -> impl Fn(IpAddr) -> Option<AddressState> + use<'a> {
        let ledger = self.context.ledger;
        move |address| {
            let claim = ledger.claim_with(address)?.id;
            let on = on.clone();
            Some(AddressState::Held { claim, on })
        }
    }

    /// Makes this job responsible for all addresses of its ENI, and ends the ENI's other jobs.
    pub(super) fn take_whole_eni(&mut self) {
        let ledger = self.context.ledger;
        self.job.addresses = ledger.addresses_on(&self.eni);
        let others = ledger
            .jobs_of(self.eni.node)
            .filter(|job| job.eni == self.eni.number && job.id != self.job.id);
        self.changes.extend(others.map(begin_job::job_removal));
    }

    /// Marks all of the job's addresses as being removed from the ENI, in order to roll the job
    /// back.
    pub(super) fn start_rollback(&mut self) {
        let node = self.context.ledger.node(self.eni.node);
        let after = AddressState::Releasing {
            node: node.map(|row| row.id),
            job: self.job.id,
        };
        let addresses = self.job.addresses.clone();
        self.set_states(&addresses, |_| after.clone());
    }

    fn set_states(&mut self, addresses: &[IpAddr], after: impl Fn(IpAddr) -> AddressState) {
        for address in addresses {
            let before = self.context.ledger.address_state(*address);
            let mut after = after(*address);
            // After a restore, a node may report a running pod whose address is in a job. Make
            // sure that no other pod gets it.
            if !matches!(after, AddressState::Releasing { .. })
                && !legacy::jobs_ignore_reported_pods(self.context.ledger)
            {
                after = recovering::unless_contested(self.context, *address, after);
            }
            let change = Change::address(self.job.vswitch, *address, before, Some(after));
            self.changes.push(change);
        }
    }

    fn remove_from_job(&mut self, addresses: &[IpAddr]) {
        self.job
            .addresses
            .retain(|address| !addresses.contains(address));
    }

    pub(super) fn end(&mut self) {
        self.ended = true;
    }

    pub(super) fn end_eni(&mut self) {
        self.eni_ended = true;
    }

    /// Returns true if the ENI is to be deleted, for example because its node was removed.
    pub(super) fn is_leaving(&self) -> bool {
        self.eni.state == EniState::Leaving
    }

    pub(super) fn decision(mut self) -> Decision {
        self.changes.extend(self.claim_changed());
        let mut changes = self.changes;
        let eni = (!self.eni_ended).then_some(self.eni);
        if eni.as_ref() != Some(&**self.eni_before) {
            changes.push(Change::Eni {
                number: self.eni_before.number,
                before: Some(self.eni_before.clone()),
                after: eni.map(Arc::new),
            });
        }
        let job = (!self.ended).then_some(self.job);
        if job.as_ref() != Some(&**self.before) {
            changes.push(Change::Job {
                id: self.before.id,
                before: Some(self.before.clone()),
                after: job.map(Arc::new),
            });
        }
        Decision {
            changes,
            outcome: Outcome::Done,
        }
    }
}
