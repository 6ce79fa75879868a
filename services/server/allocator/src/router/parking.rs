//! Protects static addresses that no pod is using, by storing ("parking") them on detached ENIs.
//! Otherwise another cloud resource could take them. This module decides when to park each claim's
//! address, and proposes the jobs that [`detached`] plans.

use super::Router;
use crate::eni_manager::supply::detached::{self, Demand};
use crate::term::Scope;
use crate::term::message::Scheduled;
use berth_actors::{Context, Handler, Reply, Unanswered};
use berth_domain::address::AddressRange;
use berth_domain::command::{BeginJob, Command, Plan};
use berth_domain::id::ClaimId;
use berth_domain::row::{EniState, NO_NODE};
use berthd_replica::journal::Committed;
use berthd_replica::planted::{self, Planted};
use std::collections::BTreeMap;

/// How long a claim's address may be on no ENI before it is put on a detached one. The delay avoids
/// needless work if a pod is about to use the address. A pod that is changing nodes, or was created
/// together with its claim, arrives within this time. This is also the pause between two attempts.
const PARK_AFTER_MS: u64 = 5_000;
/// An administrator's command may be rejected because addresses that it needs are on ENIs. Berth
/// then removes those addresses from the ENIs, and keeps them off for this long, so that the
/// command can be repeated.
const WANTED_MS: u64 = 1_800_000;

#[derive(Debug, Default)]
pub(super) struct Parking {
    /// Maps each claim whose address is on no ENI to the monotonic time at which the address should
    /// be put on a detached one.
    due_ms: BTreeMap<ClaimId, u64>,
    /// The number of plans that are being computed, plus the number of their proposals that have no
    /// result yet. No new plan starts until this is 0, because a plan must take the earlier jobs
    /// into account.
    under_way: usize,
}

/// Frees these address ranges, because an administrator's command needs them. Nodes release their
/// warm (pre-allocated) addresses in the ranges. A detached ENI is replaced if its primary address
/// is in the ranges and belongs to no claim.
#[derive(Debug)]
pub struct VacateAddresses(pub Vec<AddressRange>);

pub(super) struct Plans {
    term: u64,
    /// The planned cloud jobs, each with the claims whose addresses it puts on a detached ENI.
    plans: Vec<(Plan, Vec<ClaimId>)>,
}

impl Router {
    pub(super) fn park_claims(&mut self, context: &mut Context<Self>) {
        let now_ms = context.now_ms();
        let address = context.address();
        let Some(leading) = self.leading() else {
            return;
        };
        if !leading.term.makes_enis.get() || leading.housekeeping.parking.under_way > 0 {
            return;
        }
        if planted::has(Planted::NeverParked) {
            return;
        }
        let view = leading.term.view.borrow();
        let before = std::mem::take(&mut leading.housekeeping.parking.due_ms);
        let is_vacating = {
            let mut troubles = leading.term.troubles.borrow_mut();
            if troubles.unaudited.is_none()
                && view
                    .cloud_gate()
                    .may_be_behind(leading.term.clock.ledger_ms(now_ms))
            {
                return;
            }
            troubles.wanted.retain(|(_, until_ms)| now_ms < *until_ms);
            !troubles.wanted.is_empty()
        };
        let mut demand = Demand {
            now_ms,
            ledger_ms: leading.term.clock.ledger_ms(now_ms),
            ..Demand::default()
        };
        for claim in view.claims_on_no_eni() {
            let next_ms = now_ms + PARK_AFTER_MS;
            // Skip the delay while addresses are being freed for an administrator. The delay gives
            // a pod time to arrive, but here the claim is only moving from one detached ENI to
            // another.
            let first_ms = if is_vacating { now_ms } else { next_ms };
            let mut due_ms = before.get(&claim.id).copied().unwrap_or(first_ms);
            let is_awaited = leading.term.watchers.borrow().contains_key(&claim.name);
            let pair = Scope::Pair(NO_NODE, claim.vswitch);
            let rests = leading
                .term
                .troubles
                .borrow()
                .pause_of(pair, now_ms)
                .is_some();
            if now_ms >= due_ms && is_awaited {
                // An ADD is waiting for this claim, so parking the address would be pointless: the
                // ADD would move it again at once. Wake the ADD instead. If the ADD still has to
                // wait, it watches the claim again.
                leading.wake_watchers(&claim.name);
                due_ms = next_ms;
            } else if now_ms >= due_ms && !(rests && claim.lost.is_some()) {
                demand.due.push(claim.id);
            }
            demand.vswitches.insert(claim.vswitch);
            leading.housekeeping.parking.due_ms.insert(claim.id, due_ms);
        }
        let mut errors = leading.term.troubles.borrow_mut();
        if demand.vswitches.is_empty() {
            errors.forget(NO_NODE);
        }
        if demand.due.is_empty() && view.enis().all(|eni| eni.state != EniState::Kept) {
            return;
        }
        leading.housekeeping.parking.under_way = 1;
        demand.errors = errors.clone();
        let term = leading.term.number;
        let reply = Reply::call(move |plans: Result<_, Unanswered>| {
            let plans = plans.unwrap_or_default();
            address.deliver(Plans { term, plans });
        });
        let ledger = &leading.term.ledger;
        ledger.read_frozen(reply, move |ledger, _| {
            let with_claims = |plan: Plan| {
                let brought = match &plan {
                    Plan::Assign { addresses, .. } | Plan::CreateEni { addresses, .. } => {
                        &addresses[..]
                    }
                    _ => &[],
                };
                let claims = brought
                    .iter()
                    .filter_map(|at| Some(ledger.claim_with(*at)?.id))
                    .collect();
                (plan, claims)
            };
            Vec::from_iter(detached::plan(ledger, &demand).into_iter().map(with_claims))
        });
    }
}

impl Handler<Plans> for Router {
    fn handle(&mut self, Plans { term, plans }: Plans, context: &mut Context<Self>) {
        let Some(leading) = self.leading().filter(|leading| leading.term.number == term) else {
            return;
        };
        let under_way = &mut leading.housekeeping.parking.under_way;
        *under_way = under_way.saturating_sub(1) + plans.len();
        for (plan, claims) in plans {
            for claim in claims {
                let due_ms = context.now_ms() + PARK_AFTER_MS;
                leading.housekeeping.parking.due_ms.insert(claim, due_ms);
            }
            // Use the result only to count down `under_way`. If the proposal fails, the next plan
            // repeats it.
            let address = context.address();
            let reply = Reply::call(move |_: Result<Committed, Unanswered>| {
                address.deliver(Plans {
                    term,
                    plans: Vec::new(),
                })
            });
            let node = NO_NODE;
            leading.propose(Command::BeginJob(BeginJob { node, plan }), reply);
        }
    }
}

impl Handler<VacateAddresses> for Router {
    fn handle(&mut self, VacateAddresses(ranges): VacateAddresses, context: &mut Context<Self>) {
        if let Some(leading) = self.leading() {
            for actor in leading.term.pooled.borrow().values() {
                actor.deliver(Scheduled);
            }
            let wanted = &mut leading.term.troubles.borrow_mut().wanted;
            wanted.retain(|(range, _)| !ranges.contains(range));
            wanted.extend(
                ranges
                    .into_iter()
                    .map(|range| (range, context.now_ms() + WANTED_MS)),
            );
        }
    }
}
