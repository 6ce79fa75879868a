//! Keeps idle static addresses on detached ENIs: it decides when a claim is due, and proposes what [`detached`] says.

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

/// A pod that changes nodes, or comes with its claim, is there by then. It is also the pause between two tries.
const PARK_AFTER_MS: u64 = 5_000;
/// How long wanted addresses stay clear for the command that was refused.
const WANTED_MS: u64 = 1_800_000;

#[derive(Debug, Default)]
pub(super) struct Parking {
    /// When each claim whose address is on no ENI is due; monotonic.
    due_ms: BTreeMap<ClaimId, u64>,
    /// The plan that is being made, or its proposals that are not answered yet. The next plan must see their jobs.
    under_way: usize,
}

/// An administrator wants these addresses. Nodes return the warm ones, and detached ENIs that have one as their spare primary address are replaced.
#[derive(Debug)]
pub struct VacateAddresses(pub Vec<AddressRange>);

pub(super) struct Plans {
    term: u64,
    /// Each with the claims that it parks.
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
        for claim in view.exposed() {
            let next_ms = now_ms + PARK_AFTER_MS;
            // No pod comes for a claim that only changes its detached ENI.
            let first_ms = if is_vacating { now_ms } else { next_ms };
            let mut due_ms = before.get(&claim.id).copied().unwrap_or(first_ms);
            let is_awaited = leading.term.watchers.borrow().contains_key(&claim.name);
            let pair = Scope::Pair(NO_NODE, claim.vswitch);
            let rests = leading.term.troubles.borrow().rests(pair, now_ms).is_some();
            if now_ms >= due_ms && is_awaited {
                // Its pod would take it off that ENI at once. If the pod still waits, it watches again.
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
            // The next plan repeats what did not work.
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
