//! The IpAllocator's state by hand: a ledger of its own decides what it proposes.

use super::message::{CreateClaim, VSwitchSnapshot};
use super::state::{Effect, IpAllocatorState, Tag};
use crate::ip_allocator::message::TakeBack;
use crate::term::message::{Ask, Grant, Purpose};
use berth_actors::{Reply, Waiting};
use berth_domain::Ledger;
use berth_domain::choose::Families;
use berth_domain::command::*;
use berth_domain::id::*;
use berth_domain::outcome::{Answer, Outcome, Refusal};
use berth_domain::row::{NO_NODE, Policy};
use berthd_replica::failure::Failure;
use berthd_replica::feed::{Batches, RevisionedChange};
use berthd_replica::journal::{Committed, LedgerClock};
use berthd_replica::samples::*;
use std::future::Future;
use std::net::IpAddr;
use std::pin::pin;
use std::task::{self, Poll};

const VSWITCH: VSwitchId = VSwitchId(1);
const ONE: NodeId = NodeId(2);
const OTHER: NodeId = NodeId(3);
const V4: Families = Families {
    v4: true,
    v6: false,
};

struct World {
    ledger: Ledger,
    state: IpAllocatorState,
    now_ms: u64,
    out: Vec<Effect>,
}

impl World {
    /// A vSwitch of six addresses that cool for a second, two nodes.
    fn new() -> Self {
        let mut world = Self::unloaded();
        world.load();
        world
    }

    fn unloaded() -> Self {
        Self::unloaded_with("10.0.0.0/29")
    }

    fn unloaded_with(cidr: &str) -> Self {
        let mut ledger = Ledger::new(ClusterId::new("test").expect("a name"));
        let commands = vec![
            create_vswitch("a", cidr, 1_000),
            register_node("one", 0),
            register_node("other", 0),
            berthd_replica::versions::raise(berth_domain::version::V12, ""),
        ];
        let applied = ledger.apply(&header(0), commands);
        assert!(
            applied.answers.iter().all(|answer| answer.result.is_ok()),
            "{applied:?}"
        );
        let row = ledger.vswitch(VSWITCH).expect("there").clone();
        Self {
            state: IpAllocatorState::new(row, LedgerClock::start(0, 0)),
            ledger,
            now_ms: 0,
            out: Vec::new(),
        }
    }

    fn load(&mut self) {
        let snapshot = VSwitchSnapshot::of(&self.ledger, VSWITCH);
        assert!(self.state.on_loaded(snapshot, self.now_ms, &mut self.out));
    }

    fn ask(
        &mut self,
        node: NodeId,
        count: u32,
        purpose: Purpose,
        give_up_at_ms: u64,
    ) -> Waiting<Grant> {
        let (reply, waiting) = Reply::new();
        let ask = Ask {
            node,
            families: V4,
            ranges: None,
            count,
            purpose,
            give_up_at_ms,
            reply,
        };
        self.state.on_ask(ask, self.now_ms, &mut self.out);
        waiting
    }

    /// Applies a command; what changed, as the feed brings it.
    fn apply(&mut self, command: Command) -> (Answer, Vec<RevisionedChange>) {
        let applied = self
            .ledger
            .apply(&header(self.now_ms), vec![proposal(command)]);
        let mut batches = Batches::default();
        batches.add_groups(&applied.groups);
        let changes = batches.vswitches.remove(&VSWITCH).unwrap_or_default();
        (applied.answers[0].clone(), changes)
    }

    fn stock(&mut self, node: NodeId, addresses: &[&str]) {
        let stock = Command::Stock(Stock {
            vswitch: VSWITCH,
            node,
            eni: None,
            addresses: addresses.iter().map(|text| ip(text)).collect(),
        });
        let (answer, changes) = self.apply(stock);
        assert!(answer.result.is_ok(), "{answer:?}");
        self.state.on_changed(changes, self.now_ms, &mut self.out);
    }

    /// Applies what the state proposed, feeds it back, and says what came of it.
    fn settle(&mut self) -> Vec<&'static str> {
        let mut names = Vec::new();
        let mut proposals = Vec::new();
        for out in std::mem::take(&mut self.out) {
            match out {
                // As the actor does where there is no cloud in between.
                Effect::Take {
                    node, addresses, ..
                } => {
                    self.state.reclaim_of(node, addresses, &mut proposals);
                }
                out => proposals.push(out),
            }
        }
        for out in proposals {
            let Effect::Propose { proposal, tag } = out else {
                continue;
            };
            names.push(proposal.command.name());
            let (answer, changes) = self.apply(proposal.command);
            self.state.on_changed(changes, self.now_ms, &mut self.out);
            self.state
                .on_committed(tag, Ok(answer), self.now_ms, &mut self.out);
        }
        names
    }

    /// What is to be taken back from nodes.
    fn takes(&mut self) -> Vec<(NodeId, usize)> {
        let mut takes = Vec::new();
        self.out.retain(|out| match out {
            Effect::Take {
                node, addresses, ..
            } => {
                takes.push((*node, addresses.len()));
                false
            }
            _ => true,
        });
        takes
    }

    /// For how many pods each node is asked.
    fn shares(&mut self) -> Vec<(NodeId, u32)> {
        let out = std::mem::take(&mut self.out).into_iter();
        let shares = out.filter_map(|out| match out {
            Effect::Take { node, pods, .. } => Some((node, pods)),
            Effect::Propose { .. } | Effect::WakeAt(_) => None,
        });
        shares.collect()
    }

    fn wakes(&mut self) -> Vec<u64> {
        let wakes = self.out.iter().filter_map(|out| match out {
            Effect::WakeAt(at_ms) => Some(*at_ms),
            Effect::Propose { .. } | Effect::Take { .. } => None,
        });
        wakes.collect()
    }
}

fn header(now_ms: u64) -> Header {
    Header {
        ledger_time_ms: now_ms,
        wall_time_ms: now_ms,
    }
}

fn told<T>(waiting: &mut Waiting<T>) -> Option<T> {
    let mut context = task::Context::from_waker(task::Waker::noop());
    match pin!(waiting).poll(&mut context) {
        Poll::Ready(answer) => Some(answer.expect("never dropped")),
        Poll::Pending => None,
    }
}

fn sets(mut waiting: Waiting<Grant>) -> Vec<IpAddr> {
    let grant = told(&mut waiting).expect("granted");
    assert_eq!(grant.shortage, None);
    grant.sets.into_iter().flatten().collect()
}

fn dry(mut waiting: Waiting<Grant>) -> Failure {
    told(&mut waiting).expect("told").shortage.expect("dry")
}

fn bind(node: NodeId, container: &str, address: IpAddr) -> Command {
    let request = add(container, "any");
    Command::Bind(Bind {
        parameters: request.parameters(),
        key: request.key.into(),
        node,
        boot: request.boot,
        invoked_at_ms: request.invoked_at_ms,
        pod: request.pod,
        vswitch: VSWITCH,
        eni: None,
        addresses: vec![address],
        claim: BindClaim::None,
        session: None,
        owners: None,
        machine: None,
    })
}

fn release(container: &str) -> Command {
    let request = del(container, "any");
    Command::Release(Release {
        key: key(container),
        node: ONE,
        boot: request.boot,
        invoked_at_ms: request.invoked_at_ms,
        generation: None,
        proof: Proof::Del,
        pod_gone: false,
    })
}

/// Promise: what is promised to one node is promised to no other until it comes back or its node has ended.
#[test]
fn a_promise_is_one_nodes() {
    let mut world = World::new();
    let one = world.ask(ONE, 4, Purpose::Pods, 10_000);
    let one = sets(one);
    let other = world.ask(OTHER, 4, Purpose::Pods, 10_000);
    let other = sets(other);
    assert_eq!((one.len(), other.len()), (4, 2), "as many as there are");
    assert!(one.iter().all(|address| !other.contains(address)));
    // A promise may come back, so nobody is refused yet.
    let mut again = world.ask(OTHER, 1, Purpose::Pods, 10_000);
    assert!(told(&mut again).is_none());
    world.state.on_give_back(ONE, &one[..1], 0, &mut world.out);
    assert_eq!(sets(again), one[..1]);
    world.state.on_node_ended(ONE, 0, &mut world.out);
    let rest = world.ask(OTHER, 9, Purpose::Pods, 10_000);
    assert_eq!(sets(rest).len(), 3);
}

/// Promise: a pod is refused only when the last promise was kept, and the refusal counts every state.
#[test]
fn the_last_promise_decides() {
    let mut world = World::new();
    let promised = world.ask(ONE, 6, Purpose::Pods, 10_000);
    let promised = sets(promised);
    let mut waiting = world.ask(OTHER, 1, Purpose::Pods, 10_000);
    for (number, address) in promised.into_iter().enumerate() {
        assert!(told(&mut waiting).is_none(), "{number}");
        let (_, changes) = world.apply(bind(ONE, &format!("c{number}"), address));
        world.state.on_changed(changes, 0, &mut world.out);
    }
    let failure = dry(waiting);
    assert!(
        matches!(&failure, Failure::Exhausted { counts, .. } if counts.contains("of 8 IPv4 addresses, 6 are assigned to pods")),
        "{failure:?}"
    );
}

/// Promise: an ask that comes before the addresses are loaded waits for them, and a change that was loaded already counts once.
#[test]
fn asks_wait_for_the_draw() {
    let mut world = World::unloaded();
    let waiting = world.ask(ONE, 1, Purpose::Pods, 10_000);
    // Applied before the load, told after it.
    let (_, early) = world.apply(bind(ONE, "c1", ip("10.0.0.1")));
    let snapshot = VSwitchSnapshot::of(&world.ledger, VSWITCH);
    // Applied after the load, told before it is here.
    let (_, late) = world.apply(bind(ONE, "c2", ip("10.0.0.2")));
    world.state.on_changed(late, 0, &mut world.out);
    assert!(world.state.on_loaded(snapshot, 0, &mut world.out));
    world.state.on_changed(early, 0, &mut world.out);
    assert_eq!(sets(waiting), [ip("10.0.0.3")]);
    let rest = world.ask(ONE, 9, Purpose::Pods, 10_000);
    assert_eq!(sets(rest).len(), 3);
}

/// Promise: addresses that have cooled are made free as soon as somebody needs one, and not before they are due.
#[test]
fn a_dry_vswitch_waits_for_what_cools() {
    let mut world = World::new();
    for number in 1..=6 {
        let (_, changes) = world.apply(bind(
            ONE,
            &format!("c{number}"),
            ip(&format!("10.0.0.{number}")),
        ));
        world.state.on_changed(changes, 0, &mut world.out);
    }
    world.now_ms = 500;
    let (_, changes) = world.apply(release("c4"));
    world.state.on_changed(changes, 500, &mut world.out);
    let hasty = world.ask(ONE, 1, Purpose::Pods, 1_000);
    assert!(matches!(
        dry(hasty),
        Failure::Cooling {
            retry_after_ms: 1_000,
            ..
        }
    ));
    let mut patient = world.ask(ONE, 1, Purpose::Pods, 9_000);
    assert_eq!(
        (world.settle().len(), world.wakes().is_empty()),
        (0, true),
        "nothing is due"
    );
    world.state.on_wake(500, &mut world.out);
    assert_eq!(world.wakes(), [1_500]);
    world.out.clear();
    world.now_ms = 1_500;
    world.state.on_wake(1_500, &mut world.out);
    assert!(told(&mut patient).is_none());
    assert_eq!(world.settle(), ["expire"]);
    assert_eq!(sets(patient), [ip("10.0.0.4")]);
}

/// Promise: a node in a pool that keeps its own is passed over for two seconds: a poorer one is asked at once, and with nobody left to ask the
/// waiting one is not refused.
#[test]
fn a_node_that_keeps_its_own_is_passed_over() {
    let mut world = World::new();
    world.stock(ONE, &["10.0.0.6"]);
    world.stock(
        OTHER,
        &["10.0.0.1", "10.0.0.2", "10.0.0.3", "10.0.0.4", "10.0.0.5"],
    );
    let mut waiting = world.ask(NodeId(9), 1, Purpose::Pods, 60_000);
    assert_eq!(world.takes(), [(OTHER, 4)]);
    world.state.on_taken(OTHER, false, 0, &mut world.out);
    assert_eq!(world.takes(), [(ONE, 1)]);
    assert!(world.wakes().is_empty(), "it is asked at once");
    world.state.on_taken(ONE, false, 100, &mut world.out);
    assert_eq!((world.takes(), world.wakes()), (Vec::new(), vec![2_000]));
    assert!(told(&mut waiting).is_none());
    world.state.on_wake(2_000, &mut world.out);
    assert_eq!(world.takes(), [(OTHER, 4)]);
    // Who cannot wait until then is told.
    let hasty = world.ask(NodeId(9), 1, Purpose::Pods, 60_000);
    world.state.on_taken(OTHER, false, 59_000, &mut world.out);
    assert_eq!(world.takes(), [(ONE, 1)]);
    world.state.on_taken(ONE, false, 59_000, &mut world.out);
    assert!(matches!(dry(hasty), Failure::Exhausted { .. }));
}

/// Promise: nodes hear how many pods wait, all together, and none is asked for the sake of later pods alone: it might delete whole ENIs for them.
#[test]
fn nodes_are_asked_for_those_who_wait() {
    let mut world = World::new();
    world.stock(ONE, &["10.0.0.1", "10.0.0.2", "10.0.0.3"]);
    world.stock(OTHER, &["10.0.0.4", "10.0.0.5", "10.0.0.6"]);
    let _first = world.ask(NodeId(8), 1, Purpose::Pods, 60_000);
    assert_eq!(world.shares(), [(ONE, 1)]);
    let _second = world.ask(NodeId(9), 2, Purpose::Pods, 60_000);
    world.state.on_taken(ONE, false, 0, &mut world.out);
    assert_eq!(world.shares(), [(OTHER, 3)]);
}

/// Promise: a node that gives some back is not asked for more before it can be seen that they are on their way.
#[test]
fn a_node_that_gives_is_not_pressed() {
    let mut world = World::new();
    world.stock(
        OTHER,
        &[
            "10.0.0.1", "10.0.0.2", "10.0.0.3", "10.0.0.4", "10.0.0.5", "10.0.0.6",
        ],
    );
    let _waiting = world.ask(ONE, 1, Purpose::Pods, 60_000);
    assert_eq!(world.takes(), [(OTHER, 4)]);
    world.state.on_taken(OTHER, true, 0, &mut world.out);
    assert_eq!((world.takes(), world.wakes()), (Vec::new(), vec![100]));
    // Nothing is: its jobs were refused.
    world.state.on_wake(100, &mut world.out);
    assert_eq!(world.takes(), [(OTHER, 4)]);
}

/// Promise: before a pod is refused, idle addresses are taken back from the node that has most; for mere warmth they are not.
#[test]
fn a_dry_vswitch_takes_idle_ones_back() {
    let mut world = World::new();
    world.stock(ONE, &["10.0.0.1"]);
    world.stock(
        OTHER,
        &["10.0.0.2", "10.0.0.3", "10.0.0.4", "10.0.0.5", "10.0.0.6"],
    );
    let warmth = world.ask(NodeId(9), 1, Purpose::Later, 10_000);
    assert!(matches!(dry(warmth), Failure::Exhausted { .. }));
    assert!(world.settle().is_empty());
    let pods = world.ask(NodeId(9), 2, Purpose::Pods, 10_000);
    assert_eq!(world.settle(), ["reclaim"]);
    assert_eq!(sets(pods).len(), 2);
    let idle = |world: &World, node| world.ledger.node_unbound_addresses(node).count();
    assert_eq!(
        (idle(&world, ONE), idle(&world, OTHER)),
        (1, 1),
        "from the one with most"
    );
}

/// Promise: a warm address that somebody asks for by name is kept from everybody who waits from the moment at which it is
/// free, and given to them once it is put back; without being asked for by name it goes to whoever waits.
#[test]
fn an_address_asked_for_by_name_is_kept() {
    let all = [
        "10.0.0.1", "10.0.0.2", "10.0.0.3", "10.0.0.4", "10.0.0.5", "10.0.0.6",
    ];
    let take_back = |world: &mut World, address: &str| {
        let (reply, waiting) = Reply::new();
        let take = TakeBack {
            vswitch: VSWITCH,
            node: OTHER,
            address: ip(address),
            reply,
        };
        world.state.on_take_back(take, &mut world.out);
        waiting
    };
    let mut world = World::new();
    world.stock(OTHER, &all);
    let mut back = take_back(&mut world, "10.0.0.4");
    assert_eq!(world.settle(), ["reclaim"]);
    assert_eq!(told(&mut back), Some(true));
    let warmth = world.ask(OTHER, 1, Purpose::Later, 10_000);
    dry(warmth);
    world
        .state
        .on_give_back(NO_NODE, &[ip("10.0.0.4")], 0, &mut world.out);
    let warmth = world.ask(OTHER, 1, Purpose::Later, 10_000);
    assert_eq!(sets(warmth), [ip("10.0.0.4")]);

    // Whoever has given up before it is back leaves it to others.
    let gone = take_back(&mut world, "10.0.0.5");
    world
        .state
        .on_give_back(NO_NODE, &[ip("10.0.0.5")], 0, &mut world.out);
    drop(gone);
    world.settle();
    let warmth = world.ask(OTHER, 1, Purpose::Later, 10_000);
    assert_eq!(sets(warmth), [ip("10.0.0.5")]);

    // One that its node has bound meanwhile is not to be had.
    let mut late = take_back(&mut world, "10.0.0.6");
    let (_, changes) = world.apply(bind(OTHER, "c6", ip("10.0.0.6")));
    world.state.on_changed(changes, 0, &mut world.out);
    world.settle();
    assert_eq!(told(&mut late), Some(false));
}

/// Promise: when a taking-back brings nothing, the waiting one is not forgotten, and there is no busy loop.
#[test]
fn a_fruitless_relief_rests() {
    let mut world = World::new();
    world.stock(
        OTHER,
        &[
            "10.0.0.1", "10.0.0.2", "10.0.0.3", "10.0.0.4", "10.0.0.5", "10.0.0.6",
        ],
    );
    let mut waiting = world.ask(ONE, 1, Purpose::Pods, 10_000);
    let proposed = std::mem::take(&mut world.out);
    assert_eq!(proposed.len(), 1);
    let taken = Answer {
        revision: Revision(9),
        result: Err(Refusal::Taken {
            address: ip("10.0.0.1"),
        }),
    };
    world
        .state
        .on_committed(Tag::Reclaim, Ok(taken), 0, &mut world.out);
    assert!(
        matches!(world.out[..], [Effect::WakeAt(100)]),
        "{:?}",
        world.out
    );
    world.out.clear();
    world.now_ms = 100;
    world.state.on_wake(100, &mut world.out);
    assert_eq!(world.settle(), ["reclaim"]);
    assert_eq!(told(&mut waiting).expect("granted").sets.len(), 1);
}

/// Promise: loaded anew, it keeps its promises and its waiting ones.
#[test]
fn a_new_draw_keeps_promises() {
    let mut world = World::new();
    let promised = world.ask(ONE, 5, Purpose::Pods, 10_000);
    let promised = sets(promised);
    assert!(world.state.reload());
    let mut waiting = world.ask(OTHER, 2, Purpose::Pods, 10_000);
    assert!(told(&mut waiting).is_none());
    world.load();
    let rest = sets(waiting);
    assert_eq!(rest.len(), 1);
    assert!(!promised.contains(&rest[0]));
}

fn create_claim(pod: &str) -> Proposal {
    proposal(Command::CreateClaim(berth_domain::command::CreateClaim {
        name: ClaimName {
            cluster: ClusterName::new("one").expect("a name"),
            namespace: Namespace::new("web").expect("a name"),
            identity: ClaimIdentity::Pod(PodName::new(pod).expect("a name")),
        },
        vswitch: VSWITCH,
        addresses: Vec::new(),
        policy: Policy::Never,
        security_groups: Vec::new(),
    }))
}

/// Promise: a claim without addresses gets free ones, chosen again if they were taken, but not for ever.
#[test]
fn a_claim_is_chosen_for() {
    let mut world = World::new();
    let ask = |world: &mut World, pod: &str| {
        let (reply, waiting) = Reply::<Committed>::new();
        let create = CreateClaim {
            proposal: create_claim(pod),
            give_up_at_ms: 10_000,
            reply,
        };
        world.state.on_claim(create, world.now_ms, &mut world.out);
        waiting
    };
    let mut made = ask(&mut world, "db-0");
    assert_eq!(world.settle(), ["create-claim"]);
    let answer = told(&mut made).expect("told").expect("answered");
    assert!(
        matches!(answer.result, Ok(Outcome::Claim { addresses, .. }) if addresses == [ip("10.0.0.1")])
    );

    let mut unlucky = ask(&mut world, "db-1");
    for _ in 0..3 {
        let Some(Effect::Propose { tag, .. }) = world.out.pop() else {
            panic!("nothing proposed");
        };
        assert!(told(&mut unlucky).is_none());
        let taken = Answer {
            revision: Revision(9),
            result: Err(Refusal::Taken {
                address: ip("10.0.0.2"),
            }),
        };
        world.state.on_committed(tag, Ok(taken), 0, &mut world.out);
    }
    assert!(world.out.is_empty());
    assert!(matches!(
        told(&mut unlucky),
        Some(Ok(Answer {
            result: Err(Refusal::Taken { .. }),
            ..
        }))
    ));
    let all = world.ask(ONE, 9, Purpose::Pods, 10_000);
    assert_eq!(
        sets(all).len(),
        5,
        "what was chosen for the unlucky one is free again"
    );
}

/// Promise: what was chosen for a claim whose command certainly never came to the ledger is free for others at once.
#[test]
fn a_claim_that_did_not_happen_gives_its_address_back() {
    let mut world = World::new();
    let (reply, mut made) = Reply::<Committed>::new();
    let create = CreateClaim {
        proposal: create_claim("db-0"),
        give_up_at_ms: 10_000,
        reply,
    };
    world.state.on_claim(create, 0, &mut world.out);
    let Some(Effect::Propose { tag, .. }) = world.out.pop() else {
        panic!("nothing proposed");
    };
    let busy = Failure::Busy {
        what: "too many changes are waiting to be written",
        retry_after_ms: 50,
    };
    world
        .state
        .on_committed(tag, Err(busy.clone()), 0, &mut world.out);
    assert_eq!(told(&mut made), Some(Err(busy)));
    let all = world.ask(ONE, 9, Purpose::Pods, 10_000);
    assert_eq!(sets(all).len(), 6);
}

/// Promise: a node that ends while it waits for addresses gets none: nobody would give them back.
#[test]
fn a_node_that_ended_waits_no_more() {
    let mut world = World::new();
    let all = sets(world.ask(OTHER, 6, Purpose::Pods, 10_000));
    let mut waiting = world.ask(ONE, 1, Purpose::Pods, 10_000);
    assert_eq!(told(&mut waiting), None);
    world.state.on_node_ended(ONE, 0, &mut world.out);
    world
        .state
        .on_give_back(OTHER, &all[..1], 0, &mut world.out);
    let next = world.ask(OTHER, 1, Purpose::Pods, 10_000);
    assert_eq!(sets(next), all[..1]);
}

/// Promise: a stale peer never becomes warm. A pod gets one only after other nodes' warm addresses, and one that is no longer stale is
/// ordinary again (control).
#[test]
fn stale_peers_come_after_warm_addresses() {
    let mut world = World::new();
    let stale = ["10.0.0.1", "10.0.0.2"].map(ip);
    world
        .state
        .set_stale_peers(Some(std::sync::Arc::new(stale.into())));
    world.stock(OTHER, &["10.0.0.6"]);
    let warm = sets(world.ask(ONE, 6, Purpose::Later, 5_000));
    assert_eq!(warm, ["10.0.0.3", "10.0.0.4", "10.0.0.5"].map(ip));
    assert_eq!(world.state.free_sets(), Some(2));
    let first = world.ask(ONE, 1, Purpose::Pods, 5_000);
    world.settle();
    assert_eq!(sets(first), [ip("10.0.0.6")]);
    assert_eq!(sets(world.ask(ONE, 1, Purpose::Pods, 5_000)), stale[..1]);
    world.state.set_stale_peers(None);
    assert_eq!(sets(world.ask(ONE, 6, Purpose::Later, 5_000)), stale[1..]);
}

/// Promise: an aged ledger shrinks to a thousand resting addresses, and those freed last stay.
#[test]
fn an_aged_ledger_shrinks() {
    let mut world = World::unloaded_with("10.0.0.0/16");
    let address = |number: u32| IpAddr::from((10 << 24 | number).to_be_bytes());
    for number in 1..=1_200 {
        world.apply(bind(ONE, &format!("c{number}"), address(number)));
        world.apply(release(&format!("c{number}")));
    }
    world.now_ms += 1_000;
    for _ in 0..3 {
        world.apply(Command::Expire(Expire { limit: 512 }));
    }
    world.load();
    let wait = |world: &mut World| {
        world.now_ms += 30_000;
        world.state.on_wake(world.now_ms, &mut world.out);
        world.settle();
        let has_row = |number: &u32| world.ledger.address_state(address(*number)).is_some();
        Vec::from_iter((1..=1_200).filter(has_row))
    };
    let reused = world.ask(ONE, 1, Purpose::Pods, 90_000);
    assert_eq!(sets(reused), [address(1)]);
    let kept = Vec::from_iter([1].into_iter().chain(201..=1_200));
    assert_eq!(wait(&mut world), kept);
}

/// Promise: a request waits for a cooling address rather than take that of a deleted claim.
/// Control: a request that cannot wait so long takes it.
#[test]
fn a_deleted_claims_address_is_the_last_resort() {
    for (patience_ms, expected) in [(5_000, None), (500, Some(vec![vec![ip("10.0.0.1")]]))] {
        let mut world = World::unloaded();
        let to = berth_domain::version::V13;
        world.apply(Command::SetClusterVersion(SetClusterVersion { to }));
        let delete_claim = |world: &mut World, address: &str| {
            let pod = add("db-0", "one").pod;
            let name = ClaimName::of_pod(key("any").cluster, pod.namespace, pod.name);
            world.apply(Command::CreateClaim(berth_domain::command::CreateClaim {
                name,
                vswitch: VSWITCH,
                addresses: vec![ip(address)],
                policy: Policy::Never,
                security_groups: Vec::new(),
            }));
            let claim = world.ledger.claim_with(ip(address)).expect("created").id;
            world.apply(Command::DeleteClaim(DeleteClaim {
                claim,
                // Only an address that is deleted without this flag is remembered.
                override_holder: address != "10.0.0.1",
                policy_fired: false,
            }));
        };
        delete_claim(&mut world, "10.0.0.1");
        world.now_ms = 1_000;
        world.apply(Command::Expire(Expire { limit: 100 }));
        for number in 2..=6 {
            delete_claim(&mut world, &format!("10.0.0.{number}"));
        }
        world.load();
        let mut waiting = world.ask(ONE, 1, Purpose::Pods, world.now_ms + patience_ms);
        assert_eq!(told(&mut waiting).map(|grant| grant.sets), expected);
    }
}
