//! The router, which passes each request to the right actor, starts actors on demand, and forwards
//! applied ledger changes to them.
//!
//! Each process has one router, which lives across leader terms. When this server becomes the
//! leader and has applied an entry of its new term, the router starts the other actors. It stops
//! them when the term ends. If the ledger is new or below [`LOWEST_SERVED`], the router first
//! raises its cluster version, so the actors never see an older ledger.
//!
//! All raft events pass through the router. This ensures that an actor always receives a ledger
//! change before the result of the proposal that caused it.

mod actors;
mod cloud_limits;
mod handlers;
mod holders;
mod housekeeping;
mod message;
mod orphans;
mod owners;
mod parking;
mod recovery;
mod sessions;
mod start;
mod vms;

pub use crate::term::CloudLimits;
pub use actors::Mailboxes;
pub use cloud_limits::GetCloudLimits;
pub(crate) use message::Observe;
pub use message::{
    Admin, FactsUsable, NodeError, NodeGone, ObserveCloud, PutBack, Scheduled, Turn,
};
pub use parking::VacateAddresses;

use crate::capacity::InstanceTypes;
use crate::cloud::{self, Provision};
use crate::eni_manager;
use crate::ip_allocator::message::CreateClaim;
use crate::ip_allocator::{self, IpAllocator};
use crate::sessions::Sessions;
use crate::term::{LedgerReader, Term};
use actors::TermActors;
use berth_actors::{Actor, Address, Context, Handler, Reply, Spawner, Unanswered, Undelivered};
use berth_domain::command::Command;
use berth_domain::id::{NodeId, Revision, VSwitchId};
use berth_domain::outcome::Refusal;
use berth_domain::row::VSwitch;
use berth_domain::version::{ClusterVersion, LOWEST_SERVED};
use berth_raft::driver::event::Event;
use berth_raft::status::Role;
use berthd_facts::Facts;
use berthd_replica::failure::Failure;
use berthd_replica::journal::{
    Begin, EntryOutcome, EntryOutcomes, Journal, LeadershipLost, LedgerClock, Propose,
    StepDetector, VersionRaised,
};
use berthd_replica::machine::Effect;
use berthd_replica::request::Request;
use berthd_replica::versions;
use housekeeping::Housekeeping;
use start::{AllocationSearch, TermSnapshot};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::watch;

/// The delay before the ledger snapshot is requested again: after the raft thread was too busy to
/// provide it, or after an attempt to raise the cluster version.
const LOAD_AGAIN_AFTER_MS: u64 = 10;
/// How long an administrator's request to create a claim waits for a free address.
const CLAIM_DEADLINE_MS: u64 = 10_000;

/// The actor that routes requests and ledger changes to the other actors, and starts and stops them
/// with each leader term.
#[derive(Debug)]
pub struct Router {
    spawner: Spawner,
    journal: Address<Journal>,
    facts: Facts,
    sessions: Sessions,
    ledger: LedgerReader,
    role: Role,
    /// Publishes this server's raft role. The published `ready` flag is stricter than the one in
    /// `role`: it is set only once the leader's actors are running.
    announced: watch::Sender<Role>,
    first_version: ClusterVersion,
    provision: Option<Provision>,
    instance_types: InstanceTypes,
    mailboxes: Mailboxes,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    /// This server is not the leader, or is not ready to lead yet.
    Idle,
    /// This server is the leader, and is loading the ledger snapshot that its actors start from.
    /// `kept` has the entries applied meanwhile.
    Starting {
        number: u64,
        kept: Vec<Effect>,
        /// The term's existing clock, if the term has already begun. That is so after the cluster
        /// version was raised, and when the actors are restarted.
        clock: Option<LedgerClock>,
    },
    TermActors(TermActors),
}

struct Started {
    number: u64,
    start: Result<TermSnapshot, Unanswered>,
    asked_at_ms: u64,
}

struct FirstVersionSettled {
    number: u64,
}

struct Located {
    number: u64,
    request: Request,
    node: Option<NodeId>,
}

// === impl Router ===

impl Router {
    pub fn new(
        spawner: Spawner,
        journal: Address<Journal>,
        facts: Facts,
        sessions: Sessions,
        ledger: LedgerReader,
        announced: watch::Sender<Role>,
    ) -> Self {
        Self {
            spawner,
            journal,
            facts,
            sessions,
            ledger,
            role: Role::default(),
            announced,
            first_version: LOWEST_SERVED,
            provision: None,
            instance_types: InstanceTypes::default(),
            mailboxes: Mailboxes::default(),
            stage: Stage::Idle,
        }
    }

    /// Sets the cluster version that a new cluster starts with if this server is its first leader.
    pub fn with_first_version(mut self, version: ClusterVersion) -> Self {
        self.first_version = version;
        self
    }

    /// Sets the cloud in which ENIs are created, and the cache for its instance types.
    pub fn with_cloud(mut self, provision: Option<Provision>, types: InstanceTypes) -> Self {
        self.provision = provision;
        self.instance_types = types;
        self
    }

    pub fn with_mailboxes(mut self, mailboxes: Mailboxes) -> Self {
        self.mailboxes = mailboxes;
        self
    }

    fn leading(&mut self) -> Option<&mut TermActors> {
        match &mut self.stage {
            Stage::TermActors(leading) => Some(leading),
            Stage::Idle | Stage::Starting { .. } => None,
        }
    }

    fn vswitch(&self, id: VSwitchId) -> Option<Address<IpAllocator>> {
        match &self.stage {
            Stage::TermActors(leading) => leading.vswitches.get(&id).cloned(),
            Stage::Idle | Stage::Starting { .. } => None,
        }
    }

    // === terms ===

    fn on_role(&mut self, role: Role, context: &mut Context<Self>) {
        self.role = role;
        let number = match &self.stage {
            Stage::Idle => None,
            Stage::Starting { number, .. } => Some(*number),
            Stage::TermActors(leading) => Some(leading.term.number),
        };
        let leads = role.leads();
        if number.is_some_and(|number| !leads || number != role.term) {
            self.end_term();
        }
        if leads && role.ready && matches!(self.stage, Stage::Idle) {
            self.stage = Stage::Starting {
                number: role.term,
                kept: Vec::new(),
                clock: None,
            };
            self.ask_for_start(role.term, context);
        }
        self.announce();
    }

    fn ask_for_start(&mut self, number: u64, context: &mut Context<Self>) {
        let address = context.address();
        let asked_at_ms = context.now_ms();
        let reply = Reply::call(move |start: Result<TermSnapshot, Unanswered>| {
            address.deliver(Started {
                number,
                start,
                asked_at_ms,
            });
        });
        self.ledger.read_frozen(reply, TermSnapshot::of);
    }

    fn ask_for_start_later(&self, number: u64, context: &mut Context<Self>) {
        context.run_later(LOAD_AGAIN_AFTER_MS, move |router, context| {
            if matches!(&router.stage, Stage::Starting { number: now, .. } if *now == number) {
                router.ask_for_start(number, context);
            }
        });
    }

    fn begin_term(&mut self, start: TermSnapshot, context: &mut Context<Self>) {
        let Stage::Starting {
            number,
            kept,
            clock,
        } = std::mem::replace(&mut self.stage, Stage::Idle)
        else {
            return;
        };
        let clock = clock.unwrap_or_else(|| {
            // Start the ledger clock from now, although the snapshot is slightly older. Ledger time
            // then runs a little behind, which is safe because it can only delay expiries.
            let clock = LedgerClock::start(start.ledger_ms, context.now_ms());
            self.journal.deliver(Begin {
                clock,
                version: start.view.version(),
                steps: StepDetector::new(start.view.revision(), start.wall_ms),
            });
            self.facts.lead(start.with_facts);
            self.sessions.lead();
            clock
        });
        let seen = start.view.revision();
        let (needed, reason) = if seen == Revision::default() {
            (self.first_version, "the cluster is new")
        } else {
            (
                LOWEST_SERVED,
                "this release serves no lower cluster version",
            )
        };
        if start.view.version() < needed {
            let address = context.address();
            let then = move || address.deliver(FirstVersionSettled { number });
            versions::propose_initial_version(needed, reason, &self.journal, then);
            self.stage = Stage::Starting {
                number,
                kept: Vec::new(),
                clock: Some(clock),
            };
            return;
        }
        // No actor was running to tell the journal about a raise during the start.
        self.journal.deliver(VersionRaised(start.view.version()));
        let rows: Vec<Arc<VSwitch>> = start.view.vswitches().cloned().collect();
        let term = Rc::new(Term {
            number,
            clock,
            view: start.view.into(),
            vswitches: Default::default(),
            pooled: Default::default(),
            watchers: Default::default(),
            router: Arc::new(context.address()),
            cloud: Default::default(),
            makes_enis: Cell::new(false),
            troubles: Default::default(),
            free: Default::default(),
            leads: Arc::new(AtomicBool::new(true)),
            journal: self.journal.clone(),
            facts: self.facts.clone(),
            sessions: self.sessions.clone(),
            instance_types: self.instance_types.clone(),
            ledger: self.ledger.clone(),
        });
        let mut leading = TermActors {
            term,
            nodes: BTreeMap::new(),
            vswitches: BTreeMap::new(),
            cloud: None,
            mailboxes: self.mailboxes,
            housekeeping: Housekeeping::new(start.next_due_ms),
        };
        for row in rows {
            leading.start_vswitch(row, &self.spawner);
        }
        if let Some(provision) = &self.provision {
            leading.start_cloud(start.cluster, provision.clone(), &self.spawner);
        }
        leading.sync_reporters();
        tracing::info!(term = number, revision = %seen, "this server is now the leader and accepts requests");
        self.stage = Stage::TermActors(leading);
        self.apply(kept, context);
        self.announce();
    }

    fn end_term(&mut self) {
        let stage = std::mem::replace(&mut self.stage, Stage::Idle);
        self.journal.deliver(LeadershipLost);
        self.facts.resign();
        self.sessions.resign();
        let Stage::TermActors(leading) = stage else {
            return;
        };
        tracing::info!(
            term = leading.term.number,
            "this server is no longer the leader"
        );
        leading.stop();
    }

    fn announce(&self) {
        let serves = matches!(self.stage, Stage::TermActors(_));
        let role = Role {
            ready: self.role.ready && serves,
            ..self.role
        };
        self.announced
            .send_if_modified(|before| std::mem::replace(before, role) != role);
    }

    // === what was applied ===

    fn apply(&mut self, effects: Vec<Effect>, context: &mut Context<Self>) {
        let spawner = self.spawner.clone();
        match &mut self.stage {
            Stage::Idle => {}
            Stage::Starting { kept, .. } => kept.extend(effects),
            // Restart all actors after a recovery. Their views and plans depend on sessions and
            // cloud jobs that the recovery has dropped.
            Stage::TermActors(leading) if leading.is_recovered_by(&effects) => {
                leading.stop();
                let number = leading.term.number;
                self.stage = Stage::Starting {
                    number,
                    kept: Vec::new(),
                    clock: Some(leading.term.clock),
                };
                self.ask_for_start(number, context);
                self.announce();
            }
            Stage::TermActors(leading) => leading.apply(effects, &spawner),
        }
    }

    // === requests ===

    /// Passes an ADD, DEL or GC to the `EniManager` of the node that it names. Fails the request if
    /// this server is not the leader.
    fn route(&mut self, request: Request, context: &mut Context<Self>) {
        let Some(leading) = self.leading() else {
            return request.refuse(Failure::NotLeader {
                leader_endpoint: None,
            });
        };
        let name = match &request {
            Request::Add { request, .. } => Some(&request.node),
            Request::AddAll { requests, .. } => requests.first().map(|request| &request.node),
            Request::Gc { request, .. } => Some(&request.node),
            Request::Del { request, .. } => request.node.as_ref(),
        };
        let known = name.and_then(|name| leading.term.view.borrow().node(name).map(|node| node.id));
        if let Some(node) = known {
            leading.term.sessions.record_runtime_call(node);
        }
        match (known, &request) {
            (Some(node), _) => self.send(node, request),
            (None, Request::Del { .. }) => self.locate(request, context),
            (None, _) => {
                let name = name.map(ToString::to_string).unwrap_or_default();
                request.refuse(Failure::Missing {
                    what: "node",
                    advice: format!("register it with `berthctl node register {name} --zone ZONE`"),
                    name,
                });
            }
        }
    }

    fn send(&mut self, node: NodeId, request: Request) {
        let spawner = self.spawner.clone();
        let Some(leading) = self.leading() else {
            return request.refuse(Failure::NotLeader {
                leader_endpoint: None,
            });
        };
        if let Err(undelivered) = leading.node(node, &spawner).try_send(request) {
            let failure = match &undelivered {
                Undelivered::Busy(_) => Failure::Busy {
                    what: "too many requests for the same node are queued",
                    retry_after_ms: 100,
                },
                Undelivered::Closed(_) => Failure::Unavailable {
                    reason:
                        "the node was removed or the leader changed during the request; try again"
                            .into(),
                },
            };
            undelivered.into_message().refuse(failure);
        }
    }

    /// Handles a DEL from an unknown node, by searching the ledger for the node that has its
    /// attachment.
    fn locate(&mut self, request: Request, context: &mut Context<Self>) {
        let Request::Del { request: del, .. } = &request else {
            // Only DELs are passed to this function.
            return;
        };
        let sought = AllocationSearch::of(del);
        let number = self.role.term;
        let address = context.address();
        let reply = Reply::call(move |node: Result<Option<NodeId>, Unanswered>| match node {
            Ok(node) => address.deliver(Located {
                number,
                request,
                node,
            }),
            Err(Unanswered) => request.refuse(Failure::Busy {
                what: "its request queue is full",
                retry_after_ms: 50,
            }),
        });
        let ledger = &self.ledger;
        ledger.read_frozen(reply, move |ledger, _| sought.node(ledger));
    }

    fn admin(&mut self, admin: Admin, now_ms: u64) {
        let Some(leading) = self.leading() else {
            return admin.reply.answer(Err(Failure::NotLeader {
                leader_endpoint: None,
            }));
        };
        let Admin {
            proposal,
            span,
            reply,
        } = admin;
        let unchosen = match &proposal.command {
            Command::CreateClaim(create) if create.addresses.is_empty() => Some(create.vswitch),
            _ => None,
        };
        let Some(vswitch) = unchosen else {
            return leading.term.journal.deliver(Propose {
                proposal,
                span,
                until_ms: None,
                reply,
            });
        };
        match leading.vswitches.get(&vswitch) {
            Some(address) => address.deliver(CreateClaim {
                proposal,
                give_up_at_ms: now_ms + CLAIM_DEADLINE_MS,
                reply,
            }),
            None => reply.answer(Err(Failure::Refused(Refusal::NotFound {
                what: "vSwitch",
                name: vswitch.to_string(),
            }))),
        }
    }
}

impl TermActors {
    fn stop(&self) {
        let failure = Failure::NotLeader {
            leader_endpoint: None,
        };
        for address in self.nodes.values() {
            address.deliver(eni_manager::End(failure.clone()));
        }
        self.term.leads.store(false, Ordering::Release);
        // Clear the term's references to the actors. The actors also refer to the term, so this
        // cycle would otherwise leak.
        self.term.pooled.take();
        self.term.cloud.take();
        self.term.vswitches.take();
        if let Some(cloud) = &self.cloud {
            cloud.deliver(cloud::End);
        }
        for address in self.vswitches.values() {
            address.deliver(ip_allocator::End(failure.clone()));
        }
    }
}

// === handlers ===

impl Actor for Router {
    type Observation = Role;

    fn started(&mut self, context: &mut Context<Self>) {
        self.run_housekeeping(context);
    }

    fn observe(&self) -> Role {
        *self.announced.borrow()
    }
}

impl Handler<Turn> for Router {
    fn handle(&mut self, Turn(events): Turn, context: &mut Context<Self>) {
        let mut effects = Vec::new();
        let mut settled = Vec::new();
        for event in events {
            match event {
                Event::Applied {
                    mut effect, index, ..
                } => {
                    settled.push(EntryOutcome::Applied {
                        leader_boot: effect.leader_boot,
                        batch: effect.batch,
                        index,
                        answers: std::mem::take(&mut effect.answers),
                    });
                    effects.push(effect);
                }
                Event::Dropped { data, reason } => {
                    settled.push(EntryOutcome::Dropped { data, reason })
                }
                Event::Role(role) => {
                    // Process the events so far before the role changes, because they belong to the
                    // previous term.
                    self.apply(std::mem::take(&mut effects), context);
                    self.journal
                        .deliver(EntryOutcomes(std::mem::take(&mut settled)));
                    self.on_role(role, context);
                }
                Event::MembershipChanged { .. }
                | Event::SnapshotInstalled { .. }
                | Event::Stopped(_) => {}
            }
        }
        self.apply(effects, context);
        if !settled.is_empty() {
            self.journal.deliver(EntryOutcomes(settled));
        }
    }
}

impl Handler<FirstVersionSettled> for Router {
    fn handle(&mut self, settled: FirstVersionSettled, context: &mut Context<Self>) {
        // If the raise has failed, the next snapshot shows the old version. The router then
        // proposes the raise again.
        self.ask_for_start_later(settled.number, context);
    }
}

impl Handler<Started> for Router {
    fn handle(&mut self, started: Started, context: &mut Context<Self>) {
        match (&self.stage, started.start) {
            (Stage::Starting { number, .. }, Ok(start)) if *number == started.number => {
                self.begin_term(start, context);
                let took_ms = context.now_ms().saturating_sub(started.asked_at_ms);
                tracing::debug!(took_ms, "the actors' views were drawn");
            }
            (Stage::Starting { number, .. }, Err(Unanswered)) if *number == started.number => {
                self.ask_for_start_later(started.number, context);
            }
            _ => {}
        }
    }
}
