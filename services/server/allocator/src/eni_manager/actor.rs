//! The `EniManager` actor, which serves one node's ADDs and DELs.
//!
//! The actor is a thin shell around [`EniManagerState`], which has the logic and does no I/O. Each
//! handler passes its message to the state, and then performs the effects that the state returns.
//! For an ADD, these are typically a request to the vSwitch's `IpAllocator` for a free address, and
//! a proposal to record the allocation in the ledger.

use super::granted::Granted;
use super::state::{CloudWorld, Effect, EniManagerState, NodeSnapshot, Observation, Tag, World};
use crate::periods::PERIODS;
use crate::term::Term;
use crate::term::message::{Ask, GiveBack, Grant, Purpose, Reload, Scheduled, SpareEnis, Yield};
use berth_actors::{Actor, Context, Handler, OneTimer, Reply, Unanswered};
use berth_domain::choose::Families;
use berth_domain::id::{NodeId, Revision, VSwitchId};
use berth_domain::outcome::Refusal;
use berthd_replica::definition::Ranges;
use berthd_replica::failure::Failure;
use berthd_replica::feed::{self, RevisionedChange};
use berthd_replica::journal::{Committed, Propose};
use berthd_replica::request::Request;
use std::cell::Cell;
use std::rc::Rc;

/// A request for free addresses of one vSwitch. [`Effect::Ask`] describes the fields.
struct AddressRequest {
    vswitch: VSwitchId,
    families: Families,
    ranges: Option<Ranges>,
    count: u32,
    purpose: Purpose,
    give_up_at_ms: u64,
}

/// The actor that serves one node's ADDs and DELs, and manages the node's ENIs and warm
/// (pre-allocated) addresses.
#[derive(Debug)]
pub struct EniManager {
    node: NodeId,
    /// The node's state, or `None` until it has been loaded from the ledger.
    state: Option<EniManagerState>,
    /// The ledger changes that arrived while a snapshot was being loaded. Those that are newer than
    /// the snapshot are replayed on top of it.
    changes_during_load: Vec<RevisionedChange>,
    is_loading: bool,
    /// The ledger revision of the last loaded snapshot. Changes up to this revision are already in
    /// `state`, and are skipped.
    snapshot_revision: Revision,
    /// The requests that arrived before the state was loaded.
    waiting: Vec<Request>,
    term: Rc<Term>,
    wake: OneTimer,
    /// True if a timer is already set to recalculate which ENIs and addresses the node needs. The
    /// timer is set when pods are scheduled to the node, or are waiting.
    will_plan: bool,
    /// True if a [`Retry`] message is already in the mailbox.
    will_retry: bool,
}

/// The delay before the node's state is requested again, if the raft thread was too busy to read
/// it.
const LOAD_AGAIN_AFTER_MS: u64 = 10;

thread_local! {
    /// A reusable empty vector for effects, shared by all node actors on this thread. An ADD needs
    /// such a vector three times. Allocating a new one each time would touch kilobytes of memory
    /// that is not in the CPU cache.
    static SPARE: Cell<Vec<Effect>> = const { Cell::new(Vec::new()) };
}

/// Delivers the applied ledger changes that concern this node, in order.
#[derive(Debug)]
pub struct Changed(pub Vec<RevisionedChange>);

/// Makes the actor retry its waiting ADDs. It is sent when a claim that they are waiting for has
/// changed, or when the operator has reported new Kubernetes state.
#[derive(Clone, Copy, Debug)]
pub struct Wake;

/// Stops the actor, because the leader's term has ended or the node was removed. Pending requests
/// fail with the given error.
#[derive(Clone, Debug)]
pub struct End(pub Failure);

/// The result of a proposal to the ledger. `tag` identifies what the proposal was for.
struct Answered {
    tag: Tag,
    committed: Committed,
}

/// A message that the actor sends to itself, to call `EniManagerState::flush` after the messages
/// that are already queued.
struct Flush;

/// A message that the actor sends to itself to retry its waiting ADDs. All [`Wake`] messages that
/// are already in the mailbox share this one retry. That saves work: one cloud job can change many
/// claims, and each retry reruns all waiting ADDs.
struct Retry;

/// The node's snapshot from the ledger, or `Ok(None)` if the node no longer exists.
struct Loaded(Result<Option<NodeSnapshot>, Unanswered>);

// === impl EniManager ===

impl EniManager {
    /// Creates the actor for a node. Once started, it loads the node's state from the ledger, and
    /// queues requests until then.
    pub fn new(node: NodeId, term: Rc<Term>) -> Self {
        Self {
            node,
            state: None,
            changes_during_load: Vec::new(),
            is_loading: false,
            snapshot_revision: Revision(0),
            waiting: Vec::new(),
            term,
            wake: OneTimer::default(),
            will_plan: false,
            will_retry: false,
        }
    }

    /// Requests a snapshot of the node from the ledger. The snapshot arrives as a [`Loaded`]
    /// message.
    fn load(&mut self, context: &mut Context<Self>) {
        self.is_loading = true;
        let address = context.address();
        let reply = Reply::call(move |snapshot: Result<Option<NodeSnapshot>, Unanswered>| {
            address.deliver(Loaded(snapshot))
        });
        let node = self.node;
        let ledger = &self.term.ledger;
        ledger.read(reply, move |ledger| NodeSnapshot::of(ledger, node));
    }

    /// Creates or refreshes the state from a ledger snapshot, and replays the changes that arrived
    /// meanwhile. Then it handles the requests that were waiting for the state.
    fn on_loaded(&mut self, snapshot: NodeSnapshot, context: &mut Context<Self>) {
        self.is_loading = false;
        self.snapshot_revision = snapshot.revision;
        let state = match self.state.take() {
            None => EniManagerState::new(snapshot),
            Some(mut state) => {
                state.refresh(snapshot);
                state
            }
        };
        let state = self.state.insert(state);
        state.on_changed(&feed::changes_after(
            std::mem::take(&mut self.changes_during_load),
            self.snapshot_revision,
        ));
        for request in std::mem::take(&mut self.waiting) {
            self.handle_request(request, context);
        }
        self.work(context, EniManagerState::restock);
    }

    /// Passes an ADD, DEL or GC request to the state.
    fn handle_request(&mut self, request: Request, context: &mut Context<Self>) {
        self.work(context, |state, world, out| match request {
            Request::Add { request, caller } => state.on_add(request, caller, world, out),
            Request::AddAll { requests, caller } => state.on_add_all(requests, caller, world, out),
            Request::Del { request, caller } => state.on_del(request, caller, world, out),
            Request::Gc { request, caller } => state.on_collect(request, caller, world, out),
        });
    }

    fn end(&mut self, failure: &Failure, context: &mut Context<Self>) {
        for request in self.waiting.drain(..) {
            request.refuse(failure.clone());
        }
        if let Some(state) = &mut self.state {
            state.end(failure);
        }
        context.stop();
    }

    /// Runs `work` on the node's state, and then performs the effects that it produced. `work` also
    /// gets a [`World`], which is read-only access to the clock, the ledger view and other shared
    /// data. Does nothing until the state is loaded.
    fn work(
        &mut self,
        context: &mut Context<Self>,
        work: impl FnOnce(&mut EniManagerState, World<'_>, &mut Vec<Effect>),
    ) {
        let Some(state) = &mut self.state else {
            return;
        };
        let mut out = SPARE.take();
        let view = self.term.view.borrow();
        let has_cloud = self.term.makes_enis.get();
        let troubles = self.term.troubles.borrow();
        let free = self.term.free.borrow();
        let world = World {
            now_ms: context.now_ms(),
            clock: self.term.clock,
            view: &view,
            facts: &self.term.facts,
            free: &free,
            sessions: &self.term.sessions,
            instance_types: &self.term.instance_types,
            cloud: has_cloud.then_some(CloudWorld {
                troubles: &troubles,
                free: &free,
            }),
        };
        work(state, world, &mut out);
        state.advance_bind_groups(world, &mut out);
        drop((view, troubles, free));
        for out in out.drain(..) {
            self.perform(out, context);
        }
        SPARE.set(out);
    }

    /// Performs one effect of the state, such as proposing a command, sending a message to another
    /// actor, or setting a timer.
    fn perform(&mut self, out: Effect, context: &mut Context<Self>) {
        match out {
            Effect::Propose {
                proposal,
                span,
                until_ms,
                tag,
            } => {
                let address = context.address();
                let reply = Reply::call(move |answer: Result<Committed, Unanswered>| {
                    let committed = answer.unwrap_or(Err(Failure::Unknown {
                        reason: "the server stopped before it confirmed the change",
                    }));
                    address.deliver(Answered { tag, committed });
                });
                self.propose(Propose {
                    proposal,
                    span,
                    until_ms,
                    reply,
                });
            }
            Effect::Ask {
                number,
                vswitch,
                families,
                ranges,
                count,
                purpose,
                give_up_at_ms,
            } => {
                let request = AddressRequest {
                    vswitch,
                    families,
                    ranges,
                    count,
                    purpose,
                    give_up_at_ms,
                };
                self.request_addresses(number, request, context);
            }
            Effect::GiveBack { vswitch, addresses } => {
                if let Some(address) = self.term.vswitches.borrow().get(&vswitch) {
                    let node = self.node;
                    address.deliver(GiveBack { node, addresses });
                }
            }
            Effect::Urgent(urgent) => {
                if let Some(cloud) = self.term.cloud.borrow().as_ref() {
                    cloud.deliver(urgent);
                }
            }
            Effect::WakeAt(at_ms) => self.wake.at(at_ms, context, Self::on_alarm),
            Effect::Watch(claim) => self.term.watch(claim, self.node),
            Effect::FlushSoon => context.address().deliver(Flush),
            Effect::SpareEnis { count, from } => {
                if let Some((_, next)) = self.term.pooled.borrow().range(from..).next() {
                    next.deliver(SpareEnis(count));
                }
            }
            Effect::PlanSoon => self.schedule_planning(context),
            Effect::Refresh(vswitch) => {
                if let Some(address) = self.term.vswitches.borrow().get(&vswitch) {
                    address.deliver(Reload);
                }
                if !self.is_loading {
                    self.load(context);
                }
            }
        }
    }

    /// Schedules planning of the node's ENIs and addresses after a short delay, unless that is
    /// already scheduled. Pods often arrive in bursts, and the delay lets one plan cover all of
    /// them.
    fn schedule_planning(&mut self, context: &mut Context<Self>) {
        if !std::mem::replace(&mut self.will_plan, true) {
            context.run_later(PERIODS.gather_ms, |actor, context| {
                actor.will_plan = false;
                actor.work(context, EniManagerState::restock);
            });
        }
    }

    /// Sends a proposal to the journal, which writes it to the raft log. If the journal's mailbox
    /// is full, the proposal fails with `Busy`.
    fn propose(&self, propose: Propose) {
        if let Err(undelivered) = self.term.journal.try_send(propose) {
            undelivered.into_message().reply.answer(Err(Failure::Busy {
                what: "too many changes are waiting to be written",
                retry_after_ms: 50,
            }));
        }
    }

    /// Requests free addresses from a vSwitch's `IpAllocator`. The answer arrives as a [`Granted`]
    /// message with the same `number`, even if the request fails.
    fn request_addresses(&self, number: u64, request: AddressRequest, context: &mut Context<Self>) {
        let AddressRequest {
            vswitch,
            families,
            ranges,
            count,
            purpose,
            give_up_at_ms,
        } = request;
        let address = context.address();
        let node = self.node;
        let allocator = self.term.vswitches.borrow().get(&vswitch).cloned();
        let give_back = move |addresses| {
            if let Some(allocator) = allocator {
                allocator.deliver(GiveBack { node, addresses });
            }
        };
        let reply = Reply::call(move |answer: Result<Grant, Unanswered>| {
            let grant = answer.unwrap_or_else(|_| {
                failed_grant(
                    "the vSwitch was deleted or the leader changed during the request; try again",
                )
            });
            address.deliver(Granted::new(number, grant, give_back));
        });
        let ask = Ask {
            node: self.node,
            families,
            ranges,
            count,
            purpose,
            give_up_at_ms,
            reply,
        };
        let vswitches = self.term.vswitches.borrow();
        let Some(address) = vswitches.get(&vswitch) else {
            return ask.reply.answer(Grant {
                sets: Vec::new(),
                shortage: Some(Failure::Refused(Refusal::NotFound {
                    what: "vSwitch",
                    name: vswitch.to_string(),
                })),
            });
        };
        if let Err(undelivered) = address.try_send(ask) {
            undelivered.into_message().reply.answer(Grant {
                sets: Vec::new(),
                shortage: Some(Failure::Busy {
                    what: "too many requests are waiting for this vSwitch",
                    retry_after_ms: 50,
                }),
            });
        }
    }

    fn on_alarm(&mut self, context: &mut Context<Self>) {
        self.wake.mark_fired();
        self.work(context, EniManagerState::on_wake);
    }
}

/// Returns an answer that grants no addresses, and fails with `Unavailable` for the given reason.
fn failed_grant(reason: &str) -> Grant {
    Grant {
        sets: Vec::new(),
        shortage: Some(Failure::Unavailable {
            reason: reason.into(),
        }),
    }
}

impl Actor for EniManager {
    type Observation = Observation;

    fn started(&mut self, context: &mut Context<Self>) {
        self.load(context);
    }

    fn observe(&self) -> Observation {
        let view = self.term.view.borrow();
        let state = self.state.as_ref();
        state.map_or_else(Observation::default, |state| state.observe(&view))
    }
}

impl Handler<Request> for EniManager {
    fn handle(&mut self, request: Request, context: &mut Context<Self>) {
        match self.state {
            Some(_) => self.handle_request(request, context),
            // Queue the request until the state is loaded. The leader's admission control limits
            // the number of requests, so this list is bounded.
            None => self.waiting.push(request),
        }
    }
}

impl Handler<Loaded> for EniManager {
    fn handle(&mut self, Loaded(snapshot): Loaded, context: &mut Context<Self>) {
        match snapshot {
            Ok(Some(snapshot)) => self.on_loaded(snapshot, context),
            Ok(None) => {
                let name = format!("{} (it was removed)", self.node);
                self.end(
                    &Failure::Refused(Refusal::NotFound { what: "node", name }),
                    context,
                );
            }
            Err(Unanswered) => {
                context.run_later(LOAD_AGAIN_AFTER_MS, Self::load);
            }
        }
    }
}

impl Handler<Answered> for EniManager {
    fn handle(&mut self, Answered { tag, committed }: Answered, context: &mut Context<Self>) {
        self.work(context, |state, world, out| {
            state.on_committed(tag, committed, world, out)
        });
    }
}

impl Handler<Granted> for EniManager {
    fn handle(&mut self, granted: Granted, context: &mut Context<Self>) {
        let (number, grant) = granted.take();
        self.work(context, |state, world, out| {
            state.on_granted(number, grant, world, out)
        });
    }
}

impl Handler<Changed> for EniManager {
    fn handle(&mut self, Changed(changes): Changed, context: &mut Context<Self>) {
        if self.is_loading {
            self.changes_during_load.extend_from_slice(&changes);
        }
        let changes = feed::changes_after(changes, self.snapshot_revision);
        self.work(context, |state, world, out| {
            state.on_changed(&changes);
            state.restock(world, out);
        });
    }
}

impl Handler<Wake> for EniManager {
    fn handle(&mut self, _: Wake, context: &mut Context<Self>) {
        if !std::mem::replace(&mut self.will_retry, true) {
            context.address().deliver(Retry);
        }
    }
}

impl Handler<Retry> for EniManager {
    fn handle(&mut self, _: Retry, context: &mut Context<Self>) {
        self.will_retry = false;
        self.work(context, EniManagerState::on_wake);
    }
}

impl Handler<Yield> for EniManager {
    fn handle(&mut self, asked: Yield, context: &mut Context<Self>) {
        let mut has_yielded = false;
        self.work(context, |state, world, out| {
            has_yielded = state.on_yield(asked.vswitch, asked.sets, asked.pods, world, out);
        });
        asked.reply.answer(has_yielded);
    }
}

impl Handler<SpareEnis> for EniManager {
    fn handle(&mut self, SpareEnis(mut count): SpareEnis, context: &mut Context<Self>) {
        self.work(context, |state, world, out| {
            count -= state.spare_enis(count, world, out)
        });
        if count > 0 {
            let from = NodeId(self.node.0 + 1);
            self.perform(Effect::SpareEnis { count, from }, context);
        }
    }
}

impl Handler<Scheduled> for EniManager {
    fn handle(&mut self, _: Scheduled, context: &mut Context<Self>) {
        self.schedule_planning(context);
    }
}

impl Handler<Flush> for EniManager {
    fn handle(&mut self, _: Flush, context: &mut Context<Self>) {
        self.work(context, EniManagerState::flush);
    }
}

impl Handler<End> for EniManager {
    fn handle(&mut self, End(failure): End, context: &mut Context<Self>) {
        self.end(&failure, context);
    }
}
