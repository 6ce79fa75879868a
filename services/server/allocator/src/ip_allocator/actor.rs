//! The `IpAllocator` actor, which hands out one vSwitch's free addresses.
//!
//! The actor is a thin shell around [`IpAllocatorState`], which has the logic and does no I/O.
//! During an ADD, the node's `EniManager` sends an [`Ask`], and this actor replies with addresses
//! that it has reserved for that node.

use super::message::{Changed, CreateClaim, NodeEnded, VSwitchSnapshot};
use super::state::{Effect, IpAllocatorState, Observation, Tag};
use crate::ip_allocator::message::TakeBack;
use crate::term::Term;
use crate::term::message::{Ask, GiveBack, Reload, Survey, Surveyed, Yield, sets};
use berth_actors::{Actor, Context, Handler, OneTimer, Reply, Unanswered};
use berth_domain::id::{NodeId, VSwitchId};
use berth_domain::outcome::Refusal;
use berth_domain::row::{Change, VSwitch};
use berthd_replica::failure::Failure;
use berthd_replica::feed::RevisionedChange;
use berthd_replica::journal::{Committed, Propose};
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use tracing::Span;

/// The delay before the vSwitch's addresses are requested again, if the raft thread was too busy to
/// read them.
const LOAD_AGAIN_AFTER_MS: u64 = 10;

/// The actor that hands out one vSwitch's free addresses to nodes and claims.
#[derive(Debug)]
pub struct IpAllocator {
    state: IpAllocatorState,
    id: VSwitchId,
    term: Rc<Term>,
    wake: OneTimer,
}

/// Stops the actor, because the leader's term has ended or the vSwitch was deleted. Waiting
/// requests fail with the given error.
#[derive(Clone, Debug)]
pub struct End(pub Failure);

/// A node's answer to a request to release warm (pre-allocated) addresses. The flag is true if it
/// is releasing any.
struct YieldAnswered(NodeId, bool);

/// The result of a proposal to the ledger. `tag` identifies what the proposal was for.
struct Answered {
    tag: Tag,
    committed: Committed,
}

// === impl IpAllocator ===

impl IpAllocator {
    /// Creates the actor for a vSwitch. Once started, it loads the vSwitch's addresses from the
    /// ledger, and queues requests until then.
    pub fn new(row: Arc<VSwitch>, term: Rc<Term>) -> Self {
        Self {
            id: row.id,
            state: IpAllocatorState::new(row, term.clock),
            term,
            wake: OneTimer::default(),
        }
    }

    /// Requests a snapshot of the vSwitch's addresses. It is built on another thread, and arrives
    /// as a message.
    fn load(&mut self, context: &mut Context<Self>) {
        let address = context.address();
        let reply = Reply::call(move |snapshot: Result<VSwitchSnapshot, Unanswered>| {
            address.deliver(snapshot)
        });
        let id = self.id;
        let ledger = &self.term.ledger;
        ledger.read_frozen(reply, move |ledger, _| VSwitchSnapshot::of(ledger, id));
    }

    /// If Berth has no ENI in this vSwitch yet, starts a scan for addresses that other cloud
    /// resources use. An unfamiliar vSwitch may be full of such addresses, so requests wait briefly
    /// for the result.
    fn survey_if_unused(&mut self, now_ms: u64) {
        if self.term.makes_enis.get()
            && self.state.take_survey_turn(now_ms)
            && !self
                .term
                .view
                .borrow()
                .enis()
                .any(|eni| eni.vswitch == self.id)
            && let Some(cloud) = self.term.cloud.borrow().as_ref()
        {
            self.state.await_survey(now_ms);
            cloud.deliver(Survey(self.id));
        }
    }

    /// Updates the state with the addresses that it should avoid, runs `work` on it, and performs
    /// the resulting effects. It also publishes the number of free addresses to the other actors.
    fn work(
        &mut self,
        context: &mut Context<Self>,
        work: impl FnOnce(&mut IpAllocatorState, u64, &mut Vec<Effect>),
    ) {
        let mut out = Vec::new();
        self.state.set_stale_peers(self.term.facts.stale_peers());
        if let Some(count) = self.term.troubles.borrow().hidden_conflicts.get(&self.id) {
            self.state.set_hidden_conflicts(*count);
        }
        if let Some(blocks) = self.term.troubles.borrow().ipv6_blocks.get(&self.id) {
            self.state.set_blocks(blocks);
        }
        self.state.set_wanted(&self.term.troubles.borrow().wanted);
        work(&mut self.state, context.now_ms(), &mut out);
        if let Some(free) = self.state.free_sets() {
            self.term.free.borrow_mut().insert(self.id, free);
        }
        for out in out {
            match out {
                Effect::Propose { proposal, tag } => {
                    let address = context.address();
                    let reply = Reply::call(move |answer: Result<Committed, Unanswered>| {
                        let committed = answer.unwrap_or(Err(Failure::Unknown {
                            reason: "the server stopped before it confirmed the change",
                        }));
                        address.deliver(Answered { tag, committed });
                    });
                    let span = Span::none();
                    // Use `deliver`, so that a full mailbox cannot reject the proposal. There are
                    // few such proposals, and many requests may be waiting for each.
                    self.term.journal.deliver(Propose {
                        proposal,
                        span,
                        until_ms: None,
                        reply,
                    });
                }
                Effect::Take {
                    node,
                    addresses,
                    pods,
                } => self.reclaim_from_node(node, addresses, pods, context),
                Effect::WakeAt(at_ms) => self.wake.at(at_ms, context, Self::on_alarm),
            }
        }
    }

    /// Reclaims warm (pre-allocated) addresses from a node. A node in a pool is asked to unassign
    /// them in the cloud. For any other node, a ledger command is enough.
    fn reclaim_from_node(
        &mut self,
        node: NodeId,
        addresses: Vec<IpAddr>,
        pods: u32,
        context: &mut Context<Self>,
    ) {
        let pooled = self.term.pooled.borrow().get(&node).cloned();
        let Some(pooled) = pooled else {
            return self.work(context, |state, _, out| {
                state.reclaim_of(node, addresses, out)
            });
        };
        let address = context.address();
        let reply = Reply::call(move |has_yielded: Result<bool, Unanswered>| {
            address.deliver(YieldAnswered(node, has_yielded.unwrap_or(false)));
        });
        pooled.deliver(Yield {
            vswitch: self.id,
            sets: sets(&addresses),
            pods,
            reply,
        });
    }

    fn on_loaded(&mut self, snapshot: VSwitchSnapshot, context: &mut Context<Self>) {
        let mut is_there = true;
        self.work(context, |state, now_ms, out| {
            is_there = state.on_loaded(snapshot, now_ms, out)
        });
        if !is_there {
            self.state.end(&Failure::Refused(Refusal::NotFound {
                what: "vSwitch",
                name: self.id.to_string(),
            }));
            context.stop();
        }
    }

    fn on_alarm(&mut self, context: &mut Context<Self>) {
        self.wake.mark_fired();
        self.work(context, IpAllocatorState::on_wake);
    }
}

impl Actor for IpAllocator {
    type Observation = Observation;

    fn started(&mut self, context: &mut Context<Self>) {
        self.survey_if_unused(context.now_ms());
        self.load(context);
    }

    fn observe(&self) -> Observation {
        self.state.observe()
    }
}

impl Handler<Ask> for IpAllocator {
    fn handle(&mut self, ask: Ask, context: &mut Context<Self>) {
        self.survey_if_unused(context.now_ms());
        self.work(context, |state, now_ms, out| state.on_ask(ask, now_ms, out));
    }
}

impl Handler<CreateClaim> for IpAllocator {
    fn handle(&mut self, create: CreateClaim, context: &mut Context<Self>) {
        self.survey_if_unused(context.now_ms());
        self.work(context, |state, now_ms, out| {
            state.on_claim(create, now_ms, out)
        });
    }
}

impl Handler<Surveyed> for IpAllocator {
    fn handle(&mut self, _: Surveyed, context: &mut Context<Self>) {
        self.work(context, IpAllocatorState::on_surveyed);
    }
}

impl Handler<TakeBack> for IpAllocator {
    fn handle(&mut self, take: TakeBack, context: &mut Context<Self>) {
        self.work(context, |state, _, out| state.on_take_back(take, out));
    }
}

impl Handler<GiveBack> for IpAllocator {
    fn handle(&mut self, back: GiveBack, context: &mut Context<Self>) {
        self.work(context, |state, now_ms, out| {
            state.on_give_back(back.node, &back.addresses, now_ms, out)
        });
    }
}

impl Handler<NodeEnded> for IpAllocator {
    fn handle(&mut self, NodeEnded(node): NodeEnded, context: &mut Context<Self>) {
        self.work(context, |state, now_ms, out| {
            state.on_node_ended(node, now_ms, out)
        });
    }
}

impl Handler<Changed> for IpAllocator {
    fn handle(&mut self, Changed(changes): Changed, context: &mut Context<Self>) {
        // Reload the addresses if the vSwitch itself was edited, because its set of addresses may
        // have changed.
        let is_vswitch_edited = |(_, change): &RevisionedChange| {
            matches!(
                change,
                Change::VSwitch {
                    before: Some(_),
                    after: Some(_),
                    ..
                }
            )
        };
        let is_vswitch_edited = changes.iter().any(is_vswitch_edited);
        self.work(context, |state, now_ms, out| {
            state.on_changed(changes, now_ms, out)
        });
        if is_vswitch_edited && self.state.reload() {
            self.load(context);
        }
    }
}

impl Handler<Answered> for IpAllocator {
    fn handle(&mut self, Answered { tag, committed }: Answered, context: &mut Context<Self>) {
        self.work(context, |state, now_ms, out| {
            state.on_committed(tag, committed, now_ms, out)
        });
    }
}

impl Handler<YieldAnswered> for IpAllocator {
    fn handle(
        &mut self,
        YieldAnswered(node, has_yielded): YieldAnswered,
        context: &mut Context<Self>,
    ) {
        self.work(context, |state, now_ms, out| {
            state.on_taken(node, has_yielded, now_ms, out)
        });
    }
}

impl Handler<Reload> for IpAllocator {
    fn handle(&mut self, _: Reload, context: &mut Context<Self>) {
        if self.state.reload() {
            self.load(context);
        }
    }
}

impl Handler<Result<VSwitchSnapshot, Unanswered>> for IpAllocator {
    fn handle(
        &mut self,
        snapshot: Result<VSwitchSnapshot, Unanswered>,
        context: &mut Context<Self>,
    ) {
        match snapshot {
            Ok(snapshot) => self.on_loaded(snapshot, context),
            Err(Unanswered) => {
                context.run_later(LOAD_AGAIN_AFTER_MS, Self::load);
            }
        }
    }
}

impl Handler<End> for IpAllocator {
    fn handle(&mut self, End(failure): End, context: &mut Context<Self>) {
        self.state.end(&failure);
        context.stop();
    }
}
