//! Advances the ADDs and DELs of one pod interface. For an ADD, it makes a decision, finds
//! addresses, and proposes the allocation to the ledger.

use super::{Effect, EniManagerState, Tag, World, build_choice, lane_full};
use crate::claims::Inputs;
use crate::eni_manager::choice::{self, Choice, Decision, Found, Plan};
use crate::eni_manager::work::*;
use crate::term::message::without;
use berth_domain::choose::{Barred, Families};
use berth_domain::command::{
    self, BindLent, ClaimNote, Command, FactsVersion, NoteClaim, Proof, Proposal,
};
use berth_domain::id::{AttachmentKey, Reason};
use berthd_facts::Lookup;
use berthd_replica::failure::Failure;
use berthd_replica::request;
use berthd_replica::spans;
use std::sync::Arc;
use tracing::Span;

/// The progress of a search for addresses: the plan, and the index of the candidate vSwitch to try
/// next.
pub(super) struct Search {
    pub plan: Plan,
    pub candidate: usize,
}

// === impl EniManagerState ===

impl EniManagerState {
    /// Processes an attachment's queue of ADDs and DELs in order, until the first request has to
    /// wait or the queue is empty.
    pub(super) fn run(
        &mut self,
        key: &Arc<AttachmentKey>,
        world: World<'_>,
        out: &mut Vec<Effect>,
    ) {
        loop {
            let Some(lane) = self.lanes.get_mut(key) else {
                return;
            };
            let Some(work) = lane.pop_front() else {
                self.lanes.remove(key);
                return;
            };
            let waits = match work {
                Work::Add(add) => self.proceed(add, world, out).map(Work::Add),
                Work::Del(del) => self.propose_release(del, world, out).map(Work::Del),
            };
            if let Some(work) = waits {
                self.lanes
                    .entry(Arc::clone(key))
                    .or_default()
                    .push_front(work);
                return;
            }
        }
    }

    /// Performs the next step of an ADD. Returns the ADD if it is still in progress, or `None` if
    /// it has been answered.
    pub(super) fn proceed(
        &mut self,
        mut add: Box<Add>,
        world: World<'_>,
        out: &mut Vec<Effect>,
    ) -> Option<Box<Add>> {
        if matches!(
            add.phase,
            Phase::Asking { .. } | Phase::Ready | Phase::Proposed { .. }
        ) {
            return Some(add);
        }
        // Reject an ADD from before a reboot. Such ADDs are normally failed as soon as the new boot
        // is noticed. But this one may already have been proposed by then, and returns here if the
        // ledger rejected the proposal.
        if let Err(failure) = self.check_order(&add.request.boot, add.request.invoked_at_ms, world)
        {
            add.answer(Err(failure));
            return None;
        }
        self.supply.waiting.remove(&add.key);
        self.supply.incoming.remove(&add.key);
        if let Some(failure) = self.released_error(world) {
            add.answer(Err(failure));
            return None;
        }
        if let Err(failure) = self.start_sibling_adds(&mut add, world, out) {
            add.answer(Err(failure));
            return None;
        }
        let decision = match choice::prepare(&mut add, &self.node, &self.allocations, &world) {
            Ok(()) => choice::decide(&add, &self.node, &self.allocations, &world),
            Err(decision) => *decision,
        };
        add.owners = world.facts.owners(&add.key.cluster, &add.request.pod);
        let decision = self.with_drift(&add, decision, world);
        choice::promise(&add, &decision, &world);
        match decision {
            Decision::Bind(choice) => Some(self.propose_bind(add, choice, out)),
            Decision::Find(plan) if self.node.pool.is_some() && !plan.requested.is_empty() => {
                let failure = choice::named_on_eni::answer(&add, &self.node, &plan);
                add.answer(Err(failure));
                None
            }
            Decision::Find(plan) if let Some(choice) = self.offered(&add, &plan, world) => {
                Some(self.propose_bind(add, choice, out))
            }
            Decision::Find(plan) if self.node.pool.is_some() => {
                self.find_on_enis(add, plan, world, out)
            }
            Decision::Find(plan) => Some(self.find(add, Search { plan, candidate: 0 }, world, out)),
            Decision::Move(wanted) => self.move_claim(add, wanted, world, out),
            Decision::Claim(command) => self.propose_claim(add, *command, world, out),
            Decision::Refuse(failure) => {
                add.answer(Err(failure));
                None
            }
            Decision::Park { failure, .. } | Decision::AwaitSlot { failure, .. }
                if world.now_ms >= add.give_up_at_ms =>
            {
                add.answer(Err(failure));
                None
            }
            Decision::Park {
                until_ms,
                claim,
                failure,
            } => {
                out.extend(claim.map(Effect::Watch));
                Some(park(add, until_ms, failure, world, out))
            }
            Decision::AwaitSlot {
                until_ms,
                slots,
                failure,
            } => {
                out.extend(slots.into_iter().map(Effect::Watch));
                Some(park(add, until_ms, failure, world, out))
            }
        }
    }

    /// Proposes a command that creates, renames or ends a claim for this ADD, and makes the ADD
    /// wait. The ADD is decided again when the result arrives, and then sees the changed claim.
    fn propose_claim(
        &mut self,
        add: Box<Add>,
        command: Command,
        world: World<'_>,
        out: &mut Vec<Effect>,
    ) -> Option<Box<Add>> {
        let (what, why) = match command {
            Command::NoteClaim(NoteClaim {
                note: ClaimNote::Policy(_),
                ..
            }) => (
                "the claim's release policy could not be set",
                "the claim's first pod asks for this release policy",
            ),
            Command::NoteClaim(_) => (
                "the pod's earlier claim could not be ended",
                "the pod was faster than its claim template or rule",
            ),
            _ => (
                "the claim for the virtual machine's current address could not be created",
                crate::imported::REASON,
            ),
        };
        let reason = format!("{what} yet; try again");
        let failure = Failure::Unavailable { reason };
        if world.now_ms >= add.give_up_at_ms {
            add.answer(Err(failure));
            return None;
        }
        // Propose the command only once. Otherwise a rejected command would be proposed again and
        // again without a pause.
        if !matches!(&add.phase, Phase::Parked(before) if *before == failure) {
            let mut proposal =
                request::proposal(&add.request.principal, add.request.trace_id, None, command);
            proposal.reason = Reason::new(why).unwrap_or(proposal.reason);
            self.propose(&add.key, proposal, &add.span, add.until_ms, out);
        }
        Some(park(
            add,
            Some(world.now_ms + choice::FACTS_LAG_MS),
            failure,
            world,
            out,
        ))
    }

    /// Finds addresses for the ADD in one candidate vSwitch. It uses the explicitly requested
    /// addresses first, then the node's warm (pre-allocated) ones. If those do not suffice, it
    /// queues a request to the vSwitch's `IpAllocator`.
    pub(super) fn find(
        &mut self,
        mut add: Box<Add>,
        Search { plan, candidate }: Search,
        world: World<'_>,
        out: &mut Vec<Effect>,
    ) -> Box<Add> {
        let vswitch = Arc::clone(&plan.candidates[candidate]);
        let families = without(Families::of(&vswitch), &plan.requested);
        if families.iter().next().is_none() {
            let choice = build_choice(&plan, &vswitch, None, Vec::new(), Found::Given);
            return self.propose_bind(add, choice, out);
        }
        let ranges = add.ranges().cloned();
        let barred = Barred {
            enis: &[],
            addresses: &world.sessions.recalled_addresses(),
            earmarks: Some(world.view.earmarks()),
        };
        if ranges.is_none()
            && let Some((eni, set)) = self.warm.take(vswitch.id, families, barred, world.facts)
        {
            let choice = build_choice(&plan, &vswitch, eni, set.clone(), Found::Warm(set));
            return self.propose_bind(add, choice, out);
        }
        if self.wanted.is_empty() {
            out.push(Effect::FlushSoon);
        }
        let wanted = self
            .wanted
            .entry((vswitch.id, families, ranges))
            .or_default();
        wanted.push(Arc::clone(&add.key));
        let _grant = spans::grant(&add.span, &vswitch.name);
        add.phase = Phase::Asking {
            plan,
            candidate,
            _grant,
        };
        add
    }

    /// Proposes the chosen allocation to the ledger. An ADD that is part of a group first waits
    /// until the group's other interfaces have a choice too.
    pub(super) fn propose_bind(
        &mut self,
        mut add: Box<Add>,
        choice: Choice,
        out: &mut Vec<Effect>,
    ) -> Box<Add> {
        spans::record_address_origin(&add.span, choice.found.label());
        if add.group.is_some() {
            return self.ready(add, choice, out);
        }
        let request = &add.request;
        let bind = add.bind(self.node.id, &choice);
        let command = match choice.found {
            Found::Lent => Command::BindLent(BindLent {
                bind,
                given_wall_ms: None,
            }),
            _ => Command::Bind(bind),
        };
        let proposal =
            request::proposal(&request.principal, request.trace_id, choice.facts, command);
        let number = self.propose(&add.key, proposal, &add.span, add.until_ms, out);
        add.phase = Phase::Proposed { number, choice };
        add
    }

    /// Proposes the release for a DEL, unless that was already done, and returns the DEL. If the
    /// DEL's deadline has passed, this fails it and returns `None`.
    pub(super) fn propose_release(
        &mut self,
        mut del: Del,
        world: World<'_>,
        out: &mut Vec<Effect>,
    ) -> Option<Del> {
        if del.proposed.is_some() {
            return Some(del);
        }
        if del.until_ms < world.now_ms {
            self.del_committed(del, Err(lane_full()));
            return None;
        }
        let (pod_gone, facts) = self.pod_gone(&del.key, world);
        let request = &del.request;
        let release = command::Release {
            key: (*del.key).clone(),
            node: self.node.id,
            boot: request.boot.clone(),
            invoked_at_ms: request.invoked_at_ms,
            generation: request.generation,
            proof: match (del.is_collected(), request.link_gone, request.stranger) {
                (true, ..) => Proof::Collect,
                (false, _, Some((session, stranger))) => Proof::Answered {
                    session,
                    address: stranger.address,
                    by: stranger.host,
                },
                (false, Some(session), None) => Proof::LinkGone { session },
                (false, None, None) => Proof::Del,
            },
            pod_gone,
        };
        let mut proposal = request::proposal(
            &request.principal,
            request.trace_id,
            facts,
            Command::Release(release),
        );
        if let Some((_, stranger)) = request.stranger {
            let address = stranger.address;
            let host = stranger.host;
            let node = &self.node.name;
            let reason =
                format!("{host} already uses {address} on the local network of node {node}");
            proposal.reason = Reason::new(&reason).unwrap_or(proposal.reason);
        }
        let number = self.propose(&del.key, proposal, &del.span, del.until_ms, out);
        del.proposed = Some(number);
        Some(del)
    }

    /// Returns whether Kubernetes shows that the pod of this interface was deleted. Also returns
    /// the version of the Kubernetes state that was checked. If that state is missing or too old,
    /// the pod does not count as deleted.
    pub(super) fn pod_gone(
        &self,
        key: &Arc<AttachmentKey>,
        world: World<'_>,
    ) -> (bool, Option<FactsVersion>) {
        let Some(row) = self.allocations.get(key) else {
            return (false, None);
        };
        match world
            .facts
            .pod(&key.cluster, &row.pod.namespace, &row.pod.name)
        {
            Lookup::Gone(version) => {
                let inputs = Inputs {
                    view: world.view,
                    facts: world.facts,
                    ledger_ms: world.clock.ledger_ms(world.now_ms),
                };
                let is_gone = !row.pod.name.as_str().is_empty()
                    && inputs.has_facts_since(&key.cluster, row.bound_at_ms);
                (is_gone, Some(version))
            }
            Lookup::Known(_, version) => (false, Some(version)),
            Lookup::NoSource | Lookup::Missing(_) => (false, None),
        }
    }

    pub(super) fn propose(
        &mut self,
        key: &Arc<AttachmentKey>,
        proposal: Proposal,
        span: &Span,
        until_ms: u64,
        out: &mut Vec<Effect>,
    ) -> u64 {
        let number = self.next_number();
        out.push(Effect::Propose {
            proposal,
            span: span.clone(),
            until_ms: Some(until_ms),
            tag: Tag::Work {
                key: Arc::clone(key),
                number,
            },
        });
        number
    }

    /// Makes the addresses of an unused choice available to other ADDs again. This is safe even if
    /// an address has been allocated meanwhile, because returning it then has no effect.
    pub(super) fn put_back(&mut self, choice: Choice, out: &mut Vec<Effect>) {
        let vswitch = choice.vswitch;
        match choice.found {
            Found::Given | Found::Ahead | Found::Lent => {}
            Found::Warm(addresses) => self.warm.give_back(&addresses),
            Found::Promised(addresses) => out.push(Effect::GiveBack { vswitch, addresses }),
        }
    }
}

/// Makes an ADD wait, and schedules a wake-up at `until_ms` or at the ADD's deadline, whichever is
/// earlier. `failure` is recorded as the reason for the wait.
fn park(
    mut add: Box<Add>,
    until_ms: Option<u64>,
    failure: Failure,
    world: World<'_>,
    out: &mut Vec<Effect>,
) -> Box<Add> {
    let wake_at_ms = until_ms.map_or(add.give_up_at_ms, |until_ms| {
        until_ms.min(add.give_up_at_ms)
    });
    let cluster = &add.key.cluster;
    let pod = &add.request.pod;
    world.facts.record_wait(cluster, pod, &failure);
    // Wake up at least 1 ms from now, so that the clock has advanced however the time was rounded.
    out.push(Effect::WakeAt(wake_at_ms.max(world.now_ms + 1)));
    add.phase = Phase::Parked(failure);
    add
}
