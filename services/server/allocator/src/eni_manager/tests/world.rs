//! One node's state, the ledger that decides, and an IpAllocator played by the test.

use crate::capacity::InstanceTypes;
use crate::eni_manager::state::{CloudWorld, Effect, EniManagerState, NodeSnapshot, Tag, World};
use crate::sessions::{Sessions, Times};
use crate::term::message::Grant;
use crate::term::{CloudErrors, LedgerView};
use berth_actors::{ManualClock, Reply, Waiting};
use berth_domain::Ledger;
use berth_domain::command::{Command, Header, Proposal, SetClusterVersion};
use berth_domain::event::EventGroup;
use berth_domain::id::*;
use berth_domain::outcome::{Answer, Refusal};
use berth_domain::version::{ClusterVersion, V12};
use berth_proto::v1;
use berth_proto::v1::facts_report::Report;
use berthd_facts::{Facts, Session};
use berthd_replica::failure::Failure;
use berthd_replica::feed::Batches;
use berthd_replica::journal::LedgerClock;
use berthd_replica::request::{
    Allocate, Allocating, AllocatingAll, Caller, Collect, Collecting, Release, Releasing,
};
use berthd_replica::samples::*;
use std::collections::BTreeMap;
use std::future::Future;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::task::{self, Poll};
use tracing::Span;

pub struct Play {
    pub ledger: Ledger,
    pub state: EniManagerState,
    pub view: LedgerView,
    pub facts: Facts,
    pub free: BTreeMap<VSwitchId, u64>,
    /// What the cloud would not do; none = there is no cloud.
    pub troubles: Option<CloudErrors>,
    pub sessions: Sessions,
    pub clock: Arc<ManualClock>,
    pub out: Vec<Effect>,
    /// All that [`Play::apply`] has changed under this leader.
    pub history: Vec<EventGroup>,
    pub node: NodeId,
    version: u64,
}

impl Play {
    /// vSwitches a (10.0.0.0/24) and b (10.0.1.0/24), nodes n2 and n1 (the one that is played), which begins with a.
    pub fn new() -> Self {
        Self::with_slots(0, 0)
    }

    /// The same, with ENI slots on n1; 0 = no limit.
    pub fn with_slots(eni_slots: u32, addresses_per_eni: u32) -> Self {
        Self::build(V12, eni_slots, addresses_per_eni)
    }

    /// Like [`Self::new`], at this cluster version. Tests use it to make the rows of old releases.
    pub fn at_version(version: ClusterVersion) -> Self {
        Self::build(version, 0, 0)
    }

    fn build(to: ClusterVersion, eni_slots: u32, addresses_per_eni: u32) -> Self {
        let mut ledger = Ledger::new(ClusterId::new("test").expect("a name"));
        let commands = vec![
            create_vswitch("a", "10.0.0.0/24", 1_000),
            create_vswitch("b", "10.0.1.0/24", 1_000),
            register_node("n2", 0),
            with_slots(register_node("n1", 0), eni_slots, addresses_per_eni),
            proposal(Command::SetClusterVersion(SetClusterVersion { to })),
        ];
        let applied = ledger.apply(&header(0), commands);
        assert!(
            applied.answers.iter().all(|answer| answer.result.is_ok()),
            "{applied:?}"
        );
        let node = ledger
            .node_named(&NodeName::new("n1").expect("a name"))
            .expect("there")
            .id;
        let clock = Arc::new(ManualClock::default());
        let facts = Facts::new(clock.clone());
        facts.lead([]);
        let sessions = Sessions::new(clock.clone(), Times::default());
        sessions.lead();
        Self {
            state: EniManagerState::new(NodeSnapshot::of(&ledger, node).expect("there")),
            view: LedgerView::of(&ledger),
            ledger,
            facts,
            free: BTreeMap::new(),
            troubles: None,
            sessions,
            clock,
            out: Vec::new(),
            history: Vec::new(),
            node,
            version: 0,
        }
    }

    /// A new leader, which knows only the ledger.
    pub fn elect(&mut self) {
        self.state =
            EniManagerState::new(NodeSnapshot::of(&self.ledger, self.node).expect("there"));
        self.view = LedgerView::of(&self.ledger);
        self.facts = Facts::new(self.clock.clone());
        self.facts.lead([]);
        self.out.clear();
        self.history.clear();
    }

    pub fn now_ms(&self) -> u64 {
        use berth_actors::Clock;
        self.clock.now_ms()
    }

    fn play<R>(
        &mut self,
        play: impl FnOnce(&mut EniManagerState, World<'_>, &mut Vec<Effect>) -> R,
    ) -> R {
        let world = World {
            now_ms: {
                use berth_actors::Clock;
                self.clock.now_ms()
            },
            clock: LedgerClock::start(0, 0),
            view: &self.view,
            facts: &self.facts,
            free: &self.free,
            sessions: &self.sessions,
            instance_types: &InstanceTypes::default(),
            cloud: self.troubles.as_ref().map(|troubles| CloudWorld {
                troubles,
                free: &self.free,
            }),
        };
        let played = play(&mut self.state, world, &mut self.out);
        self.state.advance_bind_groups(world, &mut self.out);
        played
    }

    pub fn add(&mut self, request: Allocate) -> Waiting<Allocating> {
        let (reply, waiting) = Reply::new();
        self.play(|state, world, out| state.on_add(request.into(), caller(reply), world, out));
        waiting
    }

    pub fn add_all(&mut self, requests: Vec<Allocate>) -> Waiting<AllocatingAll> {
        let (reply, waiting) = Reply::new();
        self.play(|state, world, out| state.on_add_all(requests, caller(reply), world, out));
        waiting
    }

    /// Attachments with something in hand.
    pub fn in_hand(&self) -> usize {
        self.state.observe(&self.view).in_hand
    }

    pub fn del(&mut self, request: Release) -> Waiting<Releasing> {
        let (reply, waiting) = Reply::new();
        self.play(|state, world, out| state.on_del(request, caller(reply), world, out));
        waiting
    }

    pub fn collect(&mut self, request: Collect) -> Waiting<Collecting> {
        let (reply, waiting) = Reply::new();
        self.play(|state, world, out| state.on_collect(request, caller(reply), world, out));
        waiting
    }

    pub fn wake(&mut self) {
        self.play(EniManagerState::on_wake);
    }

    /// Sends what is wanted to the IpAllocators; the asks, by number, vSwitch and count.
    pub fn asks(&mut self) -> Vec<(u64, VSwitchId, u32)> {
        self.play(EniManagerState::flush);
        let mut asks = Vec::new();
        self.out.retain(|out| match out {
            Effect::Ask {
                number,
                vswitch,
                count,
                ..
            } => {
                asks.push((*number, *vswitch, *count));
                false
            }
            _ => true,
        });
        asks
    }

    /// One set each; a set of both families has a comma.
    pub fn grant(&mut self, number: u64, addresses: &[&str]) {
        let set = |text: &&str| text.split(',').map(ip).collect();
        let sets = addresses.iter().map(set).collect();
        let grant = Grant {
            sets,
            shortage: None,
        };
        self.play(|state, world, out| state.on_granted(number, grant, world, out));
    }

    pub fn refuse(&mut self, number: u64, failure: Failure) {
        let grant = Grant {
            sets: Vec::new(),
            shortage: Some(failure),
        };
        self.play(|state, world, out| state.on_granted(number, grant, world, out));
    }

    /// Asks one vSwitch for everything that is wanted of it, and grants these.
    pub fn grant_all(&mut self, addresses: &[&str]) {
        let asks = self.asks();
        assert_eq!(asks.len(), 1, "{asks:?}");
        self.grant(asks[0].0, addresses);
    }

    /// What was proposed and is not answered yet.
    pub fn proposed(&mut self) -> Vec<(Proposal, Tag)> {
        let mut proposed = Vec::new();
        self.out.retain_mut(|out| match out {
            Effect::Propose { proposal, tag, .. } => {
                proposed.push((proposal.clone(), tag.clone()));
                false
            }
            _ => true,
        });
        proposed
    }

    /// Applies what was proposed, one entry each, feeds it back and answers it; the commands' names.
    pub fn settle(&mut self) -> Vec<&'static str> {
        let mut names = Vec::new();
        for (proposal, tag) in self.proposed() {
            names.push(proposal.command.name());
            let answer = self.apply(proposal.command);
            self.answer(tag, answer);
        }
        names
    }

    /// Applies a command of whoever it may be and feeds it back.
    pub fn apply(&mut self, command: Command) -> Answer {
        let now_ms = self.now_ms();
        let applied = self.ledger.apply(&header(now_ms), vec![proposal(command)]);
        let mut batches = Batches::default();
        batches.add_groups(&applied.groups);
        for (_, change) in &batches.rows {
            self.view.observe(change);
        }
        self.view.set_revision(self.ledger.revision());
        let changes: Vec<_> = batches.nodes.remove(&self.node).unwrap_or_default();
        self.state.on_changed(
            &changes
                .into_iter()
                .map(|(_, change)| change)
                .collect::<Vec<_>>(),
        );
        self.history.extend(applied.groups);
        applied.answers[0].clone()
    }

    pub fn answer(&mut self, tag: Tag, answer: Answer) {
        self.play(|state, world, out| state.on_committed(tag, Ok(answer), world, out));
    }

    /// Says of everything proposed that it did not come to the ledger, or that nobody knows.
    pub fn fail(&mut self, failure: &Failure) {
        for (_, tag) in self.proposed() {
            let failed = Err(failure.clone());
            self.play(|state, world, out| state.on_committed(tag, failed, world, out));
        }
    }

    /// Says of one proposal that it did not come to the ledger.
    pub fn fail_one(&mut self, tag: Tag, failure: Failure) {
        self.play(|state, world, out| state.on_committed(tag, Err(failure), world, out));
    }

    /// Says that the address was taken.
    pub fn overtake(&mut self) {
        for (proposal, tag) in self.proposed() {
            let Command::Bind(bind) = proposal.command else {
                panic!("{proposal:?}");
            };
            let result = Err(Refusal::Taken {
                address: bind.addresses[0],
            });
            let revision = self.ledger.revision();
            self.answer(tag, Answer { revision, result });
        }
    }

    pub fn given_back(&mut self) -> Vec<IpAddr> {
        let mut back = Vec::new();
        self.out.retain(|out| match out {
            Effect::GiveBack { addresses, .. } => {
                back.extend(addresses);
                false
            }
            _ => true,
        });
        back
    }

    pub fn wakes(&mut self) -> Vec<u64> {
        let mut wakes = Vec::new();
        self.out.retain(|out| match out {
            Effect::WakeAt(at_ms) => {
                wakes.push(*at_ms);
                false
            }
            _ => true,
        });
        wakes
    }

    pub fn begin_facts(&mut self) -> Session {
        self.begin_facts_in(1)
    }

    pub fn begin_facts_in(&mut self, epoch: u64) -> Session {
        self.version = 0;
        let begin = v1::FactsBegin {
            cluster: "one".into(),
            source: "test".into(),
            epoch,
            ..v1::FactsBegin::default()
        };
        self.facts.begin(&begin).expect("begins")
    }

    pub fn say(&mut self, session: &mut Session, report: Report) {
        self.version += 1;
        let report = v1::FactsReport {
            version: self.version,
            report: Some(report),
        };
        session.report(report).expect("taken");
    }
}

fn with_slots(mut proposal: Proposal, eni_slots: u32, addresses_per_eni: u32) -> Proposal {
    if let Command::RegisterNode(register) = &mut proposal.command {
        register.eni_slots = eni_slots;
        register.addresses_per_eni = addresses_per_eni;
    }
    proposal
}

fn caller<T>(reply: Reply<T>) -> Caller<T> {
    let span = Span::none();
    Caller { span, reply }
}

pub fn header(now_ms: u64) -> Header {
    Header {
        ledger_time_ms: now_ms,
        wall_time_ms: now_ms,
    }
}

/// What it was told, if it was told by now.
pub fn told<T>(waiting: &mut Waiting<T>) -> Option<T> {
    let mut context = task::Context::from_waker(task::Waker::noop());
    match pin!(waiting).poll(&mut context) {
        Poll::Ready(answer) => Some(answer.expect("never dropped")),
        Poll::Pending => None,
    }
}
