//! The leader's periodic work: it expires what is due, and ends claims whose pods are gone.

use super::Router;
use super::actors::TermActors;
use super::orphans::{Evidence, Orphans, Scan};
use crate::claims::{Inputs, Sweep};
use crate::eni_manager::ParkClaim;
use crate::ip_allocator::state::EXPIRE_ROWS;
use crate::term::LedgerView;
use berth_actors::{Context, Handler, Reply, Unanswered};
use berth_domain::command::{BeginJob, Command, Expire, Plan, Proof, Release};
use berth_domain::id::{ClaimId, EniId, EniNumber, NodeId, Principal};
use berth_domain::outcome::{Answer, Outcome};
use berth_domain::row::{Claim, ClaimState, Eni, EniState, NO_NODE};
use berthd_replica::journal::{Committed, Propose};
use berthd_replica::request::{Caller, Released, Request, proposal, released};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tracing::Span;

/// How often it looks.
const EVERY_MS: u64 = 1_000;
/// A pod that changes nodes is there by then.
const PARK_AFTER_MS: u64 = 5_000;
/// Claims looked at each time: all of a hundred thousand within minutes, at no cost that shows.
const CLAIMS_PER_LOOK: usize = 256;

#[derive(Debug)]
pub(super) struct Housekeeping {
    /// The ledger time at which something is due next.
    pub due_ms: Option<u64>,
    expiring: bool,
    /// Claims that had pods and stand nowhere, and since when; monotonic.
    /// Also how many nodes were asked to park each.
    nowhere: BTreeMap<ClaimId, (u64, usize)>,
    /// ENIs that were kept for claims which are gone, and when each is next asked to go; monotonic.
    abandoned: BTreeMap<EniNumber, u64>,
    claims: Sweep,
    orphans: Orphans,
    is_seeking: bool,
}

/// Whom a look has found.
pub(super) struct Looked {
    term: u64,
    seen: Option<Scan>,
}

pub(super) struct Expired {
    term: u64,
    committed: Option<Committed>,
}

// === impl Housekeeping ===

impl Housekeeping {
    pub fn new(due_ms: Option<u64>) -> Self {
        Self {
            due_ms,
            expiring: false,
            nowhere: BTreeMap::new(),
            abandoned: BTreeMap::new(),
            claims: Sweep::default(),
            orphans: Orphans::default(),
            is_seeking: false,
        }
    }
}

// === impl Router ===

impl Router {
    /// Now, and every second from now on.
    pub(super) fn keep_house(&mut self, context: &mut Context<Self>) {
        self.expire(context);
        let now_ms = context.now_ms();
        if let Some(leading) = self.leading() {
            leading.follow_guests();
            leading.claim_imported();
            leading.park_claims(now_ms);
            leading.end_abandoned_enis(now_ms);
            leading.time_recovery_out(now_ms);
            leading.watch_claims(now_ms);
        }
        self.watch_nodes();
        self.seek_departed(context);
        context.run_later(EVERY_MS, Self::keep_house);
    }

    fn expire(&mut self, context: &mut Context<Self>) {
        let (now_ms, address) = (context.now_ms(), context.address());
        let Some(leading) = self.leading() else {
            return;
        };
        let ledger_ms = leading.term.clock.ledger_ms(now_ms);
        let house = &mut leading.housekeeping;
        if house.expiring || house.due_ms.is_none_or(|due_ms| due_ms > ledger_ms) {
            return;
        }
        house.expiring = true;
        let term = leading.term.number;
        let reply = Reply::call(move |committed: Result<Committed, Unanswered>| {
            let committed = committed.ok();
            address.deliver(Expired { term, committed });
        });
        leading.propose(Command::Expire(Expire { limit: EXPIRE_ROWS }), reply);
    }

    /// One look after the other: a large ledger takes some minutes.
    fn seek_departed(&mut self, context: &mut Context<Self>) {
        let address = context.address();
        let Some(leading) = self.leading() else {
            return;
        };
        let house = &mut leading.housekeeping;
        if std::mem::replace(&mut house.is_seeking, true) {
            return;
        }
        let term = &leading.term;
        let number = term.number;
        let reply = Reply::call(move |seen: Result<Scan, Unanswered>| {
            let (term, seen) = (number, seen.ok());
            address.deliver(Looked { term, seen });
        });
        let evidence = Evidence {
            facts: term.facts.clone(),
            sessions: term.sessions.clone(),
        };
        let after = house.orphans.after;
        let ledger = &term.ledger;
        ledger.read_frozen(reply, move |ledger, _| evidence.look(ledger, after));
    }

    /// A DEL of an attachment that is bound nowhere: success, and a tombstone.
    pub(super) fn release_unknown(&mut self, request: Request) {
        let (Some(leading), Request::Del { request, caller }) = (self.leading(), request) else {
            return; // the reply is dropped, which says that the outcome is not known
        };
        let Some(key) = request.named.key() else {
            let revision = leading.term.view.borrow().revision();
            let released = false;
            return caller.reply.answer(Ok(Released { revision, released }));
        };
        let release = Release {
            key,
            node: NodeId(0),
            boot: request.boot,
            invoked_at_ms: request.invoked_at_ms,
            generation: request.generation,
            proof: Proof::Del,
            pod_gone: false,
        };
        let proposal = proposal(
            &request.principal,
            request.trace_id,
            None,
            Command::Release(release),
        );
        let Caller { span, reply } = caller;
        let reply =
            reply.map(|committed: Committed| committed.and_then(|answer| released(&answer)));
        leading.term.journal.deliver(Propose {
            proposal,
            span,
            until_ms: None,
            reply,
        });
    }
}

impl Handler<Looked> for Router {
    fn handle(&mut self, looked: Looked, _: &mut Context<Self>) {
        let leading = self.leading();
        let Some(leading) = leading.filter(|leading| leading.term.number == looked.term) else {
            return;
        };
        leading.housekeeping.is_seeking = false;
        if let Some((seen, now_ms)) = looked.seen.zip(leading.term.sessions.served_ms()) {
            leading.withdraw_endpoints(&seen.stale_endpoints);
            for note in &seen.late_owners {
                // The next look repeats a note that did not work.
                let reply = Reply::call(|_: Result<Committed, Unanswered>| {});
                let reason = "Kubernetes has named the pod's owner";
                leading.say(Command::NoteOwners(note.clone()), None, reason, reply);
            }
            let orphans = &mut leading.housekeeping.orphans;
            let gone = orphans.take(seen, now_ms);
            let deserted = orphans.take_deserted(now_ms);
            leading.release_departed(gone);
            leading.clear_deserted(&deserted);
        }
    }
}

impl Handler<Expired> for Router {
    fn handle(&mut self, expired: Expired, context: &mut Context<Self>) {
        let Some(leading) = self
            .leading()
            .filter(|leading| leading.term.number == expired.term)
        else {
            return;
        };
        leading.housekeeping.expiring = false;
        // A full step means that there is more.
        let is_full = matches!(
            expired.committed,
            Some(Ok(Answer { result: Ok(Outcome::Rows(rows)), .. })) if rows >= EXPIRE_ROWS
        );
        if is_full {
            self.expire(context);
        }
    }
}

// === impl TermActors ===

impl TermActors {
    /// Ends and keeps claims by what Kubernetes says of their workloads and pods.
    fn watch_claims(&mut self, now_ms: u64) {
        let all = self.housekeeping.claims.advance(&Inputs {
            view: &self.term.view.borrow(),
            facts: &self.term.facts,
            ledger_ms: self.term.clock.ledger_ms(now_ms),
        });
        for due in all {
            // Looked at again later if it did not work.
            let reply = Reply::call(|_: Result<Committed, Unanswered>| {});
            self.say(due.command, due.facts, due.reason, reply);
        }
    }

    /// What a pod has had stays with the cluster: on an ENI nobody else in the cloud can take it. A node with room takes it in, unless its
    /// pod comes meanwhile.
    fn park_claims(&mut self, now_ms: u64) {
        if !self.term.makes_enis.get() {
            return;
        }
        let view = self.term.view.borrow();
        let mut nowhere = view.standing_nowhere(ClaimId(0), CLAIMS_PER_LOOK);
        nowhere.retain(|claim| {
            claim.was_ever_used() && matches!(claim.state, ClaimState::Held { .. })
        });
        let before = std::mem::take(&mut self.housekeeping.nowhere);
        for claim in nowhere {
            let (since_ms, mut attempt) = before.get(&claim.id).copied().unwrap_or((now_ms, 0));
            let is_due = now_ms >= since_ms + PARK_AFTER_MS;
            if is_due && self.term.watchers.borrow().contains_key(&claim.name) {
                // Its pod would take it off that ENI at once. If the pod still waits, it watches again.
                self.wake_watchers(&claim.name);
            } else if is_due && let Some(node) = parking_node(&view, &claim, attempt) {
                attempt += 1;
                let actor = self.nodes.get(&node).into_iter();
                actor.for_each(|actor| actor.deliver(ParkClaim(claim.id)));
            }
            let since_ms = if is_due { now_ms } else { since_ms };
            self.housekeeping
                .nowhere
                .insert(claim.id, (since_ms, attempt));
        }
    }

    /// An ENI that is on nothing was its claim's alone: it goes when that is gone, and its addresses have rested.
    fn end_abandoned_enis(&mut self, now_ms: u64) {
        let before = std::mem::take(&mut self.housekeeping.abandoned);
        let mut due = Vec::new();
        {
            let view = self.term.view.borrow();
            let claimed = view.standing_on(NO_NODE);
            let claimed: BTreeSet<EniId> = claimed.map(|(_, eni)| eni.clone()).collect();
            let is_abandoned = |eni: &&Arc<Eni>| {
                let id = eni.id.as_ref();
                eni.state == EniState::Kept && id.is_some_and(|id| !claimed.contains(id))
            };
            for eni in view.enis().filter(is_abandoned) {
                let vswitch = view.vswitch_by_id(eni.vswitch);
                let rest_ms = EVERY_MS + vswitch.map_or(0, |row| row.cooling_ms);
                let known_ms = before.get(&eni.number).copied();
                let is_due = known_ms.is_some_and(|due_ms| now_ms >= due_ms);
                due.extend(is_due.then_some(eni.number));
                let next_ms = known_ms.filter(|_| !is_due).unwrap_or(now_ms + rest_ms);
                self.housekeeping.abandoned.insert(eni.number, next_ms);
            }
        }
        for eni in due {
            // A trunk that is on no node serves no pod.
            let trunk_too = true;
            let (node, plan) = (NO_NODE, Plan::DeleteEni { eni, trunk_too });
            let reply = Reply::call(|_: Result<Committed, Unanswered>| {});
            self.propose(Command::BeginJob(BeginJob { node, plan }), reply);
        }
    }

    fn propose(&self, command: Command, reply: Reply<Committed>) {
        let principal = Principal::new("berthd/housekeeping").expect("plain"); // fixed text within the limit
        let span = Span::none();
        let proposal = proposal(&principal, None, None, command);
        self.term.journal.deliver(Propose {
            proposal,
            span,
            until_ms: None,
            reply,
        });
    }
}

/// The node to ask at this attempt: those with an ENI in the claim's vSwitch, and then the others of its zone, which may create one.
fn parking_node(view: &LedgerView, claim: &Claim, attempt: usize) -> Option<NodeId> {
    let vswitch = view
        .vswitch_by_id(claim.vswitch)
        .filter(|row| row.cloud.is_some())?;
    let enis = view
        .enis()
        .filter(|eni| eni.vswitch == claim.vswitch && eni.state == EniState::InUse);
    let with_eni: BTreeSet<NodeId> = enis.map(|eni| eni.node).collect();
    let near = view
        .nodes()
        .filter(|node| node.pool.is_some() && node.zone == vswitch.zone);
    let (mut nodes, others): (Vec<_>, Vec<_>) = near
        .map(|node| node.id)
        .partition(|id| with_eni.contains(id));
    // Each claim begins with another node.
    let first = claim.id.0.checked_rem(nodes.len() as u64).unwrap_or(0);
    nodes.rotate_left(first as usize);
    nodes.extend(others);
    nodes.get(attempt.checked_rem(nodes.len())?).copied()
}
