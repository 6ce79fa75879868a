//! One job in hand: what it becomes, and what changes with it.

use crate::apply::{Context, Decision, begin_job, ending, recovering};
use crate::id::{NodeId, Owner};
use crate::outcome::Outcome;
use crate::row::{
    AddressState, CALL_LIFE_MS, Cause, Change, Claim, Eni, EniState, Job, LateDetach, Lost,
    NO_NODE, Node, OnEni, Step, Work,
};
use crate::version::INTEGRITY;
use std::net::IpAddr;
use std::sync::Arc;

/// The job and its ENI as they become, and the changes so far.
pub(super) struct Working<'a> {
    context: &'a Context<'a>,
    before: &'a Arc<Job>,
    eni_before: &'a Arc<Eni>,
    pub(super) job: Job,
    pub(super) eni: Eni,
    changes: Vec<Change>,
    ended: bool,
    eni_ended: bool,
    /// Who has an address of the job's claim from now on; none = it stays as it was.
    lost: Option<Option<Lost>>,
}

// === impl Working ===

impl<'a> Working<'a> {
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

    /// On to another step; what was unknown of the last one has been found out.
    pub(super) fn go(&mut self, step: Step) {
        self.job.step = step;
        self.job.attempt = 0;
        self.job.step_since_ms = self.context.now_ms;
        self.job.trouble = None;
    }

    /// The step is begun anew.
    pub(super) fn again(&mut self, step: Step, cause: Cause) {
        let attempt = self.job.attempt.saturating_add(1);
        self.go(step);
        self.job.attempt = attempt;
        self.job.trouble = Some(cause);
    }

    pub(super) fn trouble(&mut self, cause: Cause) {
        self.job.trouble = Some(cause);
    }

    /// A call of this job may take effect until then.
    pub(super) fn doubt(&mut self) {
        self.job.doubt_until_ms = Some(self.context.now_ms.saturating_add(CALL_LIFE_MS));
    }

    pub(super) fn no_doubt(&mut self) {
        self.job.doubt_until_ms = None;
    }

    /// Whether a call whose end is not known may still take effect.
    pub(super) fn in_doubt(&self) -> bool {
        let until_ms = self.job.doubt_until_ms;
        until_ms.is_some_and(|until_ms| until_ms > self.context.now_ms)
    }

    /// A node as it is now.
    pub(super) fn node(&self, id: NodeId) -> Option<&'a Arc<Node>> {
        self.context.ledger.node(id)
    }

    /// A detach whose end nobody knows may take the ENI off that machine once more, should it come back in time. Of two machines it is
    /// remembered as of any.
    pub(super) fn remember_late_detach(&mut self) {
        let now_ms = self.context.now_ms;
        let before = { self.eni.late_detach.take() }.filter(|late| now_ms < late.until_ms);
        let until_ms = self.job.doubt_until_ms.filter(|_| self.in_doubt());
        self.no_doubt();
        let instance = self.job.from.as_ref().map(|from| from.instance.clone());
        self.eni.late_detach = match (before, until_ms) {
            (before, None) => before,
            (None, Some(until_ms)) => Some(LateDetach { instance, until_ms }),
            (Some(before), Some(until_ms)) => Some(LateDetach {
                instance: instance.filter(|of| before.instance.as_ref() == Some(of)),
                until_ms: until_ms.max(before.until_ms),
            }),
        };
    }

    /// Whether what it moves is still a claim's.
    pub(super) fn is_for_a_claim(&self) -> bool {
        let mut addresses = self.job.addresses.iter();
        addresses.any(|at| self.context.ledger.claim_with(*at).is_some())
    }

    /// Whether a late detach may take the ENI off the node that it is for.
    pub(super) fn is_threatened(&self) -> bool {
        let (late, node) = (&self.eni.late_detach, self.node(self.eni.node));
        let now_ms = self.context.now_ms;
        let threatens = |late: &LateDetach, node: &Node| late.threatens(&node.identity, now_ms);
        { late.as_ref().zip(node) }.is_some_and(|(late, node)| threatens(late, node))
    }

    /// The job's. One that has other addresses by now is not concerned.
    fn claim(&self) -> Option<&'a Arc<Claim>> {
        let claim = self.context.ledger.claim(self.before.claim?)?;
        let mut addresses = self.before.addresses.iter();
        let has_one = addresses.any(|at| claim.addresses.contains(at));
        has_one.then_some(claim)
    }

    /// Sorts addresses of one family for pairing with those that are `there`. A claim's address pairs only with its own.
    pub(super) fn partners_first(
        &self,
        mut addresses: Vec<IpAddr>,
        there: &[IpAddr],
    ) -> Vec<IpAddr> {
        addresses.sort_by_key(|at| match self.context.ledger.claim_with(*at) {
            Some(claim) if claim.addresses.iter().any(|at| there.contains(at)) => 0,
            None => 1,
            Some(_) => 2,
        });
        addresses
    }

    /// Somebody else has an address of the job's claim. Several claims are tried again one by one, which shows the lost one.
    pub(super) fn lose(&mut self, owner: &Owner) {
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
        let (before, lost) = (self.claim()?, self.lost.clone()?);
        (before.lost != lost).then(|| Change::Claim {
            id: before.id,
            before: Some(before.clone()),
            after: Some(Arc::new(Claim {
                lost,
                ..(**before).clone()
            })),
        })
    }

    /// The job is done with these addresses: the cloud has them on the ENI.
    pub(super) fn idle(&mut self, addresses: &[IpAddr]) {
        if !addresses.is_empty() {
            self.lost = Some(None);
        }
        let (node, eni) = (self.eni.node, self.eni.id.clone());
        let on = eni.clone().map(|eni| OnEni { node, eni });
        let after = AddressState::Idle { node, eni };
        let held = self.kept(on);
        self.pass(addresses, |at| held(at).unwrap_or_else(|| after.clone()));
        self.leave(addresses);
    }

    /// The job is done with these addresses: the cloud has them nowhere of ours. What was in use on a node that is gone rests first.
    pub(super) fn free(&mut self, addresses: &[IpAddr], foreign: &[IpAddr]) {
        let is_parking =
            self.eni.node == NO_NODE && !matches!(self.job.work, Work::DeleteEni | Work::MoveEni);
        let node_gone = !is_parking && self.context.ledger.node(self.eni.node).is_none();
        let after = match node_gone {
            true => ending::cooling(self.context, self.eni.vswitch, self.eni.node, None),
            false => AddressState::Free {
                since: self.context.revision,
            },
        };
        let held = self.kept(None);
        self.pass(addresses, |address| match held(address) {
            // Whoever has it now: nobody else gets it, and its claim tries again.
            Some(held) => held,
            None if foreign.contains(&address) => AddressState::Foreign,
            None => after.clone(),
        });
        self.leave(addresses);
    }

    /// The cloud has the claim's addresses on this ENI no more, but a late call may come.
    pub(super) fn let_go(&mut self) {
        let addresses = self.job.addresses.clone();
        let mut claims = addresses
            .iter()
            .map(|at| self.context.ledger.claim_with(*at));
        if self.job.claim.is_some() && claims.all(|claim| claim.is_some()) {
            self.free(&addresses, &[]);
            self.job.left.extend(addresses);
        }
    }

    /// A claim's address stays the claim's, wherever it stands.
    fn kept(&self, on: Option<OnEni>) -> impl Fn(IpAddr) -> Option<AddressState> + use<'a> {
        let ledger = self.context.ledger;
        move |address| {
            let claim = ledger.claim_with(address)?.id;
            let on = on.clone();
            Some(AddressState::Held { claim, on })
        }
    }

    /// The job takes all addresses of its ENI, and the ENI's other jobs end.
    pub(super) fn take_whole_eni(&mut self) {
        let ledger = self.context.ledger;
        self.job.addresses = ledger.addresses_on(&self.eni);
        let others = ledger
            .jobs_of(self.eni.node)
            .filter(|job| job.eni == self.eni.number && job.id != self.job.id);
        self.changes.extend(others.map(begin_job::ended));
    }

    /// What was to come goes back.
    pub(super) fn withdraw(&mut self) {
        let node = self.context.ledger.node(self.eni.node);
        let after = AddressState::Releasing {
            node: node.map(|row| row.id),
            job: self.job.id,
        };
        let addresses = self.job.addresses.clone();
        self.pass(&addresses, |_| after.clone());
    }

    fn pass(&mut self, addresses: &[IpAddr], after: impl Fn(IpAddr) -> AddressState) {
        for address in addresses {
            let before = self.context.ledger.address_state(*address);
            let mut after = after(*address);
            // An older release may have left a reported pod's address in a job.
            if self.context.ledger.version() >= INTEGRITY
                && !matches!(after, AddressState::Releasing { .. })
            {
                after = recovering::unless_contested(self.context, *address, after);
            }
            let change = Change::address(self.job.vswitch, *address, before, Some(after));
            self.changes.push(change);
        }
    }

    fn leave(&mut self, addresses: &[IpAddr]) {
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

    /// Whether its node was removed, or the ENI is to go for another reason.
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
