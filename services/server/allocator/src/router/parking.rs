//! Keeps idle static addresses on detached ENIs: it decides when a claim is due, and proposes what [`plan`] says.

mod plan;

use super::Router;
use crate::term::Scope;
use berth_actors::{Context, Handler, Reply, Unanswered};
use berth_domain::command::{BeginJob, Command};
use berth_domain::id::ClaimId;
use berth_domain::row::{EniState, NO_NODE};
use berthd_replica::journal::Committed;
use berthd_replica::planted::{self, Planted};
use plan::{Demand, Planned};
use std::collections::BTreeMap;

/// A pod that changes nodes, or comes with its claim, is there by then. It is also the pause between two tries.
const PARK_AFTER_MS: u64 = 5_000;

#[derive(Debug, Default)]
pub(super) struct Parking {
    /// When each claim whose address is on no ENI is due; monotonic.
    due_ms: BTreeMap<ClaimId, u64>,
    is_planning: bool,
}

pub(super) struct Plans {
    term: u64,
    plans: Vec<Planned>,
}

impl Router {
    pub(super) fn park_claims(&mut self, context: &mut Context<Self>) {
        let now_ms = context.now_ms();
        let address = context.address();
        let Some(leading) = self.leading() else {
            return;
        };
        if !leading.term.makes_enis.get() || leading.housekeeping.parking.is_planning {
            return;
        }
        if planted::has(Planted::NeverParked) {
            return;
        }
        let view = leading.term.view.borrow();
        let before = std::mem::take(&mut leading.housekeeping.parking.due_ms);
        let mut demand = Demand {
            ledger_ms: leading.term.clock.ledger_ms(now_ms),
            ..Demand::default()
        };
        for claim in view.exposed() {
            let next_ms = now_ms + PARK_AFTER_MS;
            let mut due_ms = before.get(&claim.id).copied().unwrap_or(next_ms);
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
        leading.housekeeping.parking.is_planning = true;
        let errors = errors.clone();
        let term = leading.term.number;
        let reply = Reply::call(move |plans: Result<Vec<Planned>, Unanswered>| {
            let plans = plans.unwrap_or_default();
            address.deliver(Plans { term, plans });
        });
        let ledger = &leading.term.ledger;
        ledger.read_frozen(reply, move |ledger, _| {
            plan::plan(ledger, &demand, &errors, now_ms)
        });
    }
}

impl Handler<Plans> for Router {
    fn handle(&mut self, Plans { term, plans }: Plans, context: &mut Context<Self>) {
        let Some(leading) = self.leading().filter(|leading| leading.term.number == term) else {
            return;
        };
        leading.housekeeping.parking.is_planning = false;
        for Planned { claim, plan } in plans {
            if let Some(claim) = claim {
                let due_ms = context.now_ms() + PARK_AFTER_MS;
                leading.housekeeping.parking.due_ms.insert(claim, due_ms);
            }
            // The next plan repeats what did not work.
            let reply = Reply::call(|_: Result<Committed, Unanswered>| {});
            let node = NO_NODE;
            leading.propose(Command::BeginJob(BeginJob { node, plan }), reply);
        }
    }
}
