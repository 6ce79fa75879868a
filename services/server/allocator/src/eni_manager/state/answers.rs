//! Handles two kinds of answers: the ledger's results for proposals, and an `IpAllocator`'s answers
//! to requests for free addresses.

use super::advance::Search;
use super::{
    Effect, EniManagerState, PendingAsk, REFUSED_MAX, Tag, World, build_choice, lane_full,
};
use crate::eni_manager::choice::{Choice, Found, Plan, failure_from_refusal};
use crate::eni_manager::work::*;
use crate::term::LedgerView;
use crate::term::message::{Grant, without};
use berth_domain::choose::Families;
use berth_domain::id::{AttachmentKey, Revision};
use berth_domain::outcome::{Answer, Outcome, Refusal};
use berth_domain::row::{Allocation, ClaimState};
use berthd_replica::failure::Failure;
use berthd_replica::journal::Committed;
use berthd_replica::planted::{self, Planted};
use berthd_replica::request::{Allocated, Allocating, Collected, Released, Releasing, released};
use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::Arc;

// === impl EniManagerState ===

impl EniManagerState {
    /// Handles the result of a proposal, according to what the proposal was for.
    pub(crate) fn on_committed(
        &mut self,
        tag: Tag,
        committed: Committed,
        world: World<'_>,
        out: &mut Vec<Effect>,
    ) {
        match tag {
            Tag::Work { key, number } => {
                self.on_work_committed(&key, number, committed, world, out)
            }
            Tag::GroupState { number } => self.on_all_committed(number, committed, world, out),
            Tag::Begin {
                number,
                vswitch,
                addresses,
            } => self.on_begun(number, vswitch, addresses, committed, world, out),
            Tag::Lend { addresses } => self.on_lent(&addresses, &committed, world, out),
            Tag::Free { addresses } => {
                if !matches!(&committed, Ok(answer) if answer.result.is_ok()) {
                    self.warm.give_back(&addresses);
                    out.push(Effect::WakeAt(self.warm.pause(world.now_ms)));
                }
            }
            Tag::Stock {
                vswitch,
                addresses,
                count,
            } => {
                self.warm.answered(vswitch, count);
                if !matches!(&committed, Ok(answer) if answer.result.is_ok()) {
                    out.push(Effect::WakeAt(self.warm.pause(world.now_ms)));
                    out.push(Effect::GiveBack { vswitch, addresses });
                }
            }
        }
    }

    pub(super) fn on_work_committed(
        &mut self,
        key: &Arc<AttachmentKey>,
        number: u64,
        committed: Committed,
        world: World<'_>,
        out: &mut Vec<Effect>,
    ) {
        self.finish_proposal(key, number, committed, world, out);
        self.run(key, world, out);
    }

    /// Handles the ledger's result for an ADD or DEL. It either replies to the callers, or puts the
    /// ADD back into its queue to choose another address. Call `run` afterwards to continue with
    /// the queue.
    pub(super) fn finish_proposal(
        &mut self,
        key: &Arc<AttachmentKey>,
        number: u64,
        committed: Committed,
        world: World<'_>,
        out: &mut Vec<Effect>,
    ) {
        let Some(lane) = self.lanes.get_mut(key) else {
            return;
        };
        let Some(work) = lane.pop_front_if(|work| work.proposed() == Some(number)) else {
            return;
        };
        let again = match work {
            Work::Add(add) => self.add_committed(add, committed, world, out),
            Work::Del(del) => {
                self.del_committed(del, committed);
                None
            }
        };
        if let (Some(add), Some(lane)) = (again, self.lanes.get_mut(key)) {
            lane.push_front(Work::Add(add));
        }
    }

    /// Handles the ledger's result for an ADD. Normally this replies to the ADD's callers and
    /// returns `None`. If the ledger rejected the chosen address but another one may succeed, it
    /// returns the ADD for another attempt.
    fn add_committed(
        &mut self,
        mut add: Box<Add>,
        committed: Committed,
        world: World<'_>,
        out: &mut Vec<Effect>,
    ) -> Option<Box<Add>> {
        let Phase::Proposed { choice, .. } = std::mem::replace(&mut add.phase, Phase::New) else {
            return Some(add);
        };
        match committed {
            Ok(Answer {
                result:
                    Ok(Outcome::Bound {
                        allocation,
                        created,
                    }),
                revision,
            }) => {
                // Report an allocation that was made in advance as new, because this is the first
                // ADD that uses it.
                let created = created || choice.found == Found::Ahead;
                // The ledger returned the addresses of an earlier attempt, so the newly chosen ones
                // are not needed.
                if choice.addresses != allocation.addresses {
                    self.put_back(choice, out);
                }
                let carrier = self.carrier(allocation.eni.as_ref(), world);
                add.answer(allocated(allocation, carrier, created, revision, world.view));
            }
            Ok(Answer { result: Ok(_), .. }) => add.answer(Err(Failure::Unavailable {
                reason: "the ledger returned an unexpected result for an address assignment; this is a bug, please report it".into(),
            })),
            Ok(Answer {
                result: Err(refusal),
                ..
            }) => return self.add_refused(add, choice, refusal, world, out),
            // Give the addresses back only if the proposal certainly failed. If its outcome is
            // unknown, this server is no longer the leader, and that cancels all address
            // reservations anyway.
            Err(failure) => {
                if failure.is_certain() && !planted::has(Planted::PromiseKept) {
                    self.put_back(choice, out);
                }
                add.answer(Err(failure));
            }
        }
        None
    }

    fn add_refused(
        &mut self,
        mut add: Box<Add>,
        choice: Choice,
        refusal: Refusal,
        world: World<'_>,
        out: &mut Vec<Effect>,
    ) -> Option<Box<Add>> {
        let vswitch = choice.vswitch;
        // A re-created claim requests the address that it had before its deletion, so treat that
        // address as explicitly requested.
        let is_former = |address| {
            let earmark = world.view.earmarks().get(address);
            choice.claim != berth_domain::command::BindClaim::None
                && earmark.is_some_and(|row| row.former.is_some())
        };
        let is_asked_for = matches!(&refusal, Refusal::Taken { address }
            if add.request.requested.contains(address) || choice.is_named_by_owner(address) || is_former(*address));
        self.put_back(choice, out);
        let may_pass = matches!(
            refusal,
            Refusal::Taken { .. } | Refusal::HeldByLiveHolder { .. }
        );
        if is_asked_for || !may_pass {
            add.answer(Err(Failure::Refused(refusal)));
            return None;
        }
        add.refused += 1;
        if add.refused < REFUSED_MAX {
            return Some(add);
        }
        out.push(Effect::Refresh(vswitch));
        add.answer(Err(match refusal {
            Refusal::Taken { .. } => Failure::Unavailable {
                reason: format!(
                    "other requests took the chosen address first, {REFUSED_MAX} times in a row; try again"
                ),
            },
            refusal => failure_from_refusal(refusal, &world),
        }));
        None
    }

    pub(super) fn del_committed(&mut self, del: Del, committed: Committed) {
        let answer = committed.and_then(|answer| released(&answer));
        for (number, job) in del.jobs.iter().enumerate() {
            // Several CNI GC requests may have waited for this release. Count it as released only
            // for the first of them.
            let own = answer.clone().map(|released| Released {
                released: released.released && number == 0,
                ..released
            });
            self.collected(*job, own);
        }
        del.answer(answer);
    }

    /// Records the result of one release for the CNI GC request with this `number`. After the
    /// request's last release, it sends the reply. If the interface has been allocated again in the
    /// meantime, it is skipped without an error.
    fn collected(&mut self, number: u64, answer: Releasing) {
        let Some(job) = self.jobs.get_mut(&number) else {
            return;
        };
        job.left -= 1;
        match answer {
            Ok(Released { revision, released }) => {
                job.revision = job.revision.max(revision);
                job.released += u32::from(released);
            }
            Err(Failure::Refused(Refusal::StaleGeneration { .. })) => {}
            Err(failure) => {
                if let Some(reply) = job.reply.take() {
                    reply.answer(Err(failure));
                }
            }
        }
        if job.left == 0
            && let Some(job) = self.jobs.remove(&number)
            && let Some(reply) = job.reply
        {
            let revision = job.revision;
            let released = job.released;
            reply.answer(Ok(Collected { revision, released }));
        }
    }

    /// Handles the `IpAllocator`'s answer to a request for free addresses. The addresses go to the
    /// waiting ADDs in order, to a cloud job, or to the node's warm (pre-allocated) addresses.
    pub(crate) fn on_granted(
        &mut self,
        number: u64,
        grant: Grant,
        world: World<'_>,
        out: &mut Vec<Effect>,
    ) {
        let Some(mut asked) = self.asked.remove(&number) else {
            return;
        };
        if asked.for_job {
            return self.on_job_grant(number, asked.vswitch, grant, world, out);
        }
        if asked.keys.is_empty() {
            return self.stock(&asked, grant, world, out);
        }
        for set in grant.sets {
            match self.next_asking(&mut asked) {
                Some(key) => self.bind_granted(&key, set, out),
                None => out.push(Effect::GiveBack {
                    vswitch: asked.vswitch,
                    addresses: set,
                }),
            }
        }
        asked.shortage = grant.shortage;
        while let Some(key) = self.next_asking(&mut asked) {
            self.not_granted(&key, &asked, world, out);
        }
    }

    /// Takes the next pod interface from the list in `asked`. Interfaces are skipped if their ADD
    /// is no longer waiting for the kind of address that was requested.
    fn next_asking(&self, asked: &mut PendingAsk) -> Option<Arc<AttachmentKey>> {
        while let Some(key) = asked.keys.pop_front() {
            let front = self.lanes.get(&key).and_then(VecDeque::front);
            if let Some(Work::Add(add)) = front
                && let Phase::Asking {
                    plan, candidate, ..
                } = &add.phase
                && plan.candidates[*candidate].id == asked.vswitch
                && add.ranges() == asked.ranges.as_ref()
                && without(Families::of(&plan.candidates[*candidate]), &plan.requested)
                    == asked.families
            {
                return Some(key);
            }
        }
        None
    }

    fn bind_granted(&mut self, key: &Arc<AttachmentKey>, set: Vec<IpAddr>, out: &mut Vec<Effect>) {
        let Some((add, plan, candidate)) = self.take_asking(key) else {
            return;
        };
        let found = Found::Promised(set.clone());
        let choice = build_choice(&plan, &plan.candidates[candidate], None, set, found);
        let add = self.propose_bind(add, choice, out);
        self.put_front(key, add);
    }

    /// Handles an ADD for which the vSwitch granted no address. The ADD asks the same vSwitch
    /// again, tries the next candidate vSwitch, or fails.
    fn not_granted(
        &mut self,
        key: &Arc<AttachmentKey>,
        asked: &PendingAsk,
        world: World<'_>,
        out: &mut Vec<Effect>,
    ) {
        let Some((add, plan, candidate)) = self.take_asking(key) else {
            return;
        };
        let waits_longer =
            add.give_up_at_ms > asked.give_up_at_ms && world.now_ms < add.give_up_at_ms;
        let next = match &asked.shortage {
            None => Some(candidate),
            Some(_) if candidate + 1 < plan.candidates.len() => Some(candidate + 1),
            Some(Failure::Cooling { .. }) if waits_longer => Some(candidate),
            Some(_) => None,
        };
        match (next, &asked.shortage) {
            (Some(next), _) => {
                let add = self.find(
                    add,
                    Search {
                        plan,
                        candidate: next,
                    },
                    world,
                    out,
                );
                self.put_front(key, add);
            }
            (None, dry) => {
                add.answer(Err(dry.clone().unwrap_or_else(lane_full)));
                self.run(key, world, out);
            }
        }
    }

    fn take_asking(&mut self, key: &Arc<AttachmentKey>) -> Option<(Box<Add>, Plan, usize)> {
        let Some(Work::Add(mut add)) = self.lanes.get_mut(key)?.pop_front() else {
            // This cannot happen, because the caller has just found an ADD at the front of the
            // queue.
            return None;
        };
        match std::mem::replace(&mut add.phase, Phase::New) {
            Phase::Asking {
                plan, candidate, ..
            } => Some((add, plan, candidate)),
            phase => {
                add.phase = phase;
                self.put_front(key, add);
                None
            }
        }
    }

    pub(super) fn put_front(&mut self, key: &Arc<AttachmentKey>, add: Box<Add>) {
        let lane = self.lanes.entry(Arc::clone(key)).or_default();
        lane.push_front(Work::Add(add));
    }
}

fn allocated(
    allocation: Arc<Allocation>,
    carrier: Option<berthd_replica::request::Carrier>,
    created: bool,
    revision: Revision,
    view: &LedgerView,
) -> Allocating {
    let vswitch = view.vswitch_by_id(allocation.vswitch).cloned();
    let claim = allocation.claim.and_then(|claim| view.claim_by_id(claim));
    let bound = claim.filter(|claim| matches!(claim.state, ClaimState::Bound { generation, .. } if generation == allocation.generation));
    Ok(Allocated {
        handover: bound.map_or(0, |claim| claim.handover),
        vswitch: vswitch.ok_or(Failure::Unknown {
            reason: "the vSwitch was deleted during the request",
        })?,
        claim: claim.map(|claim| claim.name.clone()),
        allocation,
        carrier,
        created,
        revision,
    })
}
