//! The leader's periodic work. Every second, it expires ledger entries that are due, and checks
//! claims, sessions and pods that may be gone.

use super::Router;
use super::actors::TermActors;
use super::orphans::{Evidence, Orphans, Scan};
use super::parking::Parking;
use crate::claims::{Inputs, Sweep};
use crate::ip_allocator::state::EXPIRE_ROWS;
use berth_actors::{Context, Handler, Reply, Unanswered};
use berth_domain::command::{Command, Expire, Proof, Release};
use berth_domain::id::{NodeId, Principal};
use berth_domain::outcome::{Answer, Outcome};
use berthd_replica::journal::{Committed, Propose, ReadClock};
use berthd_replica::request::{Caller, Released, Request, proposal, released};
use tracing::Span;

/// The interval between two runs of the periodic work.
const EVERY_MS: u64 = 1_000;

#[derive(Debug)]
pub(super) struct Housekeeping {
    /// The ledger time at which the next ledger entry expires, if any.
    pub due_ms: Option<u64>,
    expiring: bool,
    pub parking: Parking,
    claims: Sweep,
    pub orphans: Orphans,
    is_seeking: bool,
}

/// The result of one scan for pods and nodes that are gone, which ran on another thread.
pub(super) struct ScanFinished {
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
            parking: Parking::default(),
            claims: Sweep::default(),
            orphans: Orphans::default(),
            is_seeking: false,
        }
    }
}

// === impl Router ===

impl Router {
    /// Runs the periodic work now, and schedules the next run in one second.
    pub(super) fn run_housekeeping(&mut self, context: &mut Context<Self>) {
        let now_ms = context.now_ms();
        if let Some(leading) = self.leading() {
            leading.term.journal.deliver(ReadClock);
            leading.sync_reporters();
            leading.switch_migrated_claims();
            leading.claim_imported();
            leading.time_recovery_out(now_ms);
            leading.watch_claims(now_ms);
        }
        // This must run after `watch_claims`, which stops or extends the TTLs of the claims that
        // are still wanted.
        self.expire(context);
        self.park_claims(context);
        self.watch_nodes();
        self.scan_for_departed_pods(context);
        context.run_later(EVERY_MS, Self::run_housekeeping);
    }

    fn expire(&mut self, context: &mut Context<Self>) {
        let now_ms = context.now_ms();
        let address = context.address();
        let Some(leading) = self.leading() else {
            return;
        };
        let ledger_ms = leading.term.clock.ledger_ms(now_ms);
        let house = &mut leading.housekeeping;
        let is_due = house.due_ms.is_some_and(|due_ms| due_ms <= ledger_ms);
        if house.expiring || !is_due || house.claims.is_behind() {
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

    /// Starts a scan of the next batch of nodes for pods that are gone, unless a scan is still
    /// running. Covering a large ledger takes many such scans.
    fn scan_for_departed_pods(&mut self, context: &mut Context<Self>) {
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
            let term = number;
            let seen = seen.ok();
            address.deliver(ScanFinished { term, seen });
        });
        let evidence = Evidence {
            facts: term.facts.clone(),
            sessions: term.sessions.clone(),
        };
        let scope = house.orphans.start_scan();
        let ledger = &term.ledger;
        ledger.read_frozen(reply, move |ledger, _| evidence.scan(ledger, scope));
    }

    /// Handles a DEL for a pod interface that has no allocation on any node. The DEL succeeds. The
    /// ledger remembers it, so that an ADD which arrives late is rejected.
    pub(super) fn release_unknown(&mut self, request: Request) {
        let (Some(leading), Request::Del { request, caller }) = (self.leading(), request) else {
            // Returning drops the reply, which tells the caller that the outcome is unknown.
            return;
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

impl Handler<ScanFinished> for Router {
    fn handle(&mut self, finished: ScanFinished, _: &mut Context<Self>) {
        let leading = self.leading();
        let Some(leading) = leading.filter(|leading| leading.term.number == finished.term) else {
            return;
        };
        leading.housekeeping.is_seeking = false;
        if let Some((seen, now_ms)) = finished.seen.zip(leading.term.sessions.served_ms()) {
            leading.withdraw_endpoints(&seen.stale_endpoints);
            for note in &seen.late_owners {
                // Ignore the result. If the proposal fails, the next scan repeats it.
                let reply = Reply::call(|_: Result<Committed, Unanswered>| {});
                let reason = "Kubernetes has named the pod's owner";
                leading.propose_with_reason(Command::NoteOwners(note.clone()), None, reason, reply);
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
        // If the command reached its row limit, more rows may be due, so continue right away.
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
    /// Synchronizes the ledger's `Reporter` rows with this leader's in-memory record of who reports
    /// each Kubernetes cluster's state.
    pub(super) fn sync_reporters(&self) {
        let view = self.term.view.borrow();
        for command in self.term.facts.sync_reporters(view.reporters()) {
            if command.min_version() <= view.version() {
                // Ignore the result. If the proposal fails, the next call repeats it.
                let reply = Reply::call(|_: Result<Committed, Unanswered>| {});
                self.propose(command, reply);
            }
        }
    }

    /// Proposes the claim deletions and extensions that are due, based on the state of their
    /// workloads and pods in Kubernetes.
    fn watch_claims(&mut self, now_ms: u64) {
        let all = self.housekeeping.claims.advance(&Inputs {
            view: &self.term.view.borrow(),
            facts: &self.term.facts,
            ledger_ms: self.term.clock.ledger_ms(now_ms),
        });
        for due in all {
            // Ignore the result. If the proposal fails, a later sweep checks the claim again.
            let reply = Reply::call(|_: Result<Committed, Unanswered>| {});
            self.propose_with_reason(due.command, due.facts, due.reason, reply);
        }
    }

    pub(super) fn propose(&self, command: Command, reply: Reply<Committed>) {
        // The name is a short constant, so it is always valid.
        let principal = Principal::new("berthd/housekeeping").expect("plain");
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
