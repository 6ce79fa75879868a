//! A snapshot and the changes after it give the ledger's state.

mod world;

use super::backlog::{BATCHES_MAX, Backlog};
use super::changes::{Changes, Head, Location, Reload, Tracker};
use super::wire;
use berth_domain::id::Revision;
use berth_domain::row::Announce;
use proptest::prelude::*;
use std::net::{IpAddr, Ipv6Addr};
use world::{Mirror, Step, World, decode};

/// One replica's feed.
struct Replica {
    tracker: Tracker,
    backlog: Backlog,
}

impl Replica {
    fn new(world: &World) -> Self {
        let tracker = Tracker::new(&world.ledger);
        let backlog = Backlog::new(tracker.head(), &world.ledger);
        Self { tracker, backlog }
    }

    fn publish(&mut self) -> bool {
        let changes = self.tracker.take();
        self.backlog.push(self.tracker.head().revision, &changes)
    }

    /// Takes a step, and returns whether nodes are told anything.
    fn step(&mut self, world: &mut World, step: Step) -> bool {
        let groups = world.step(step);
        assert!(!groups.is_empty(), "{step:?} was refused");
        for group in &groups {
            self.tracker.follow(group).expect("no snapshot is needed");
        }
        self.publish()
    }

    fn update(&self, mirror: &mut Mirror) {
        if let Some(messages) = self.backlog.since(&mirror.origin, mirror.revision) {
            mirror.apply(&messages);
        }
    }
}

fn snapshot(world: &World) -> Mirror {
    let (tracker, mut mirror) = (Tracker::new(&world.ledger), Mirror::default());
    let head = tracker.head();
    mirror.apply(&wire::snapshot(head, &tracker.full_state(&world.ledger)));
    mirror.apply(&[wire::synced(head)]);
    mirror
}

fn step() -> impl Strategy<Value = Step> {
    let (node, host) = (0..3_u8, 1..6_u8);
    prop_oneof![
        2 => node.clone().prop_map(Step::Register),
        1 => node.clone().prop_map(Step::Remove),
        1 => (node.clone(), 1..3_u8).prop_map(|(node, host)| Step::Endpoint(node, host)),
        3 => (node.clone(), host.clone()).prop_map(|(node, host)| Step::Stock(node, host)),
        1 => (node.clone(), host.clone()).prop_map(|(node, host)| Step::Reclaim(node, host)),
        2 => (node.clone(), host.clone()).prop_map(|(node, host)| Step::Lend(node, host)),
        8 => (node, host.clone()).prop_map(|(node, host)| Step::Bind(node, host)),
        4 => host.clone().prop_map(Step::Release),
        2 => host.clone().prop_map(Step::Claim),
        1 => host.prop_map(Step::DeleteClaim),
        3 => Just(Step::Expire),
        1 => Just(Step::OtherVSwitch),
        1 => Just(Step::Peer),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(berth_testkit_core::repetitions(48, 256)))]

    /// Promise: a node that changes between replicas, which cut their batches differently, has the ledger's state at each revision.
    #[test]
    fn snapshot_and_changes_give_the_ledger(steps in prop::collection::vec((step(), any::<[bool; 3]>()), 1..120), announce in 0..3_usize) {
        let mut world = World::new();
        world.step(Step::Announce(Announce::ALL[announce]));
        let mut replicas = [Replica::new(&world), Replica::new(&world)];
        let mut mirror = snapshot(&world);
        for (step, [first, second, asks_second]) in steps {
            let groups = world.step(step);
            for (replica, publishes) in replicas.iter_mut().zip([first, second]) {
                for group in &groups {
                    prop_assert_eq!(replica.tracker.follow(group), Ok(()));
                }
                if publishes {
                    replica.publish();
                }
            }
            replicas[usize::from(asks_second)].update(&mut mirror);
            if [first, second][usize::from(asks_second)] {
                prop_assert_eq!(&mirror.state, &world.expected());
            }
        }
        prop_assert_eq!(snapshot(&world).state, world.expected());
    }
}

/// Promise: a warm address that is lent, or bound on its node, is no change; one that becomes static, moves or ends is.
#[test]
fn only_what_nodes_need_is_sent() {
    let mut world = World::new();
    let (mut replica, mut mirror) = (Replica::new(&world), snapshot(&world));
    let (first, second) = (world.node(0).0, world.node(1).0);
    for (step, is_sent, location) in [
        (Step::Bind(0, 3), true, None),
        (Step::Stock(0, 2), true, None),
        (Step::Lend(0, 2), false, None),
        (Step::Stock(0, 1), true, Some((first, false))),
        (Step::Bind(0, 1), false, Some((first, false))),
        (Step::Claim(1), true, Some((first, true))),
        (Step::Release(1), true, None),
        (Step::Bind(1, 1), true, Some((second, true))),
        (Step::Remove(1), true, None),
    ] {
        assert_eq!(replica.step(&mut world, step), is_sent, "{step:?}");
        replica.update(&mut mirror);
        let found = mirror.state.locations.get(&world::addresses(1)[0]);
        assert_eq!(found.copied(), location, "{step:?}");
    }
}

/// Promise: the backlog is bounded, and whoever it cannot resume needs a snapshot; so does a feed that has missed a group.
#[test]
fn what_cannot_be_resumed_needs_a_snapshot() {
    let mut world = World::new();
    let mut replica = Replica::new(&world);
    let Head {
        origin, revision, ..
    } = replica.tracker.head().clone();
    world.step(Step::Bind(0, 1));
    assert_eq!(
        replica.tracker.follow(&world.step(Step::Bind(0, 2))[0]),
        Err(Reload)
    );
    let changes = Tracker::new(&world.ledger).full_state(&world.ledger);
    let (backlog, after) = (&mut replica.backlog, |count| Revision(revision.0 + count));
    for count in 1..=BATCHES_MAX as u64 {
        backlog.push(after(count), &changes);
    }
    assert!(backlog.can_resume(&origin, revision));
    backlog.push(after(BATCHES_MAX as u64 + 1), &changes);
    assert!(!backlog.can_resume(&origin, revision) && backlog.can_resume(&origin, after(1)));
    assert!(
        !backlog.can_resume("another", after(1)) && !backlog.can_resume(&origin, after(1 << 20))
    );
}

/// Promise: after a restore the origin is new, and snapshots are partial and have only the nodes that have reported, until all have.
#[test]
fn a_restored_cluster_sends_partial_snapshots() {
    let mut world = World::new();
    world.step(Step::Bind(0, 1));
    world.step(Step::Bind(1, 2));
    let before = snapshot(&world);
    world.step(Step::Restore);
    let restored = snapshot(&world);
    assert!(!before.is_partial && restored.is_partial && restored.origin != before.origin);
    assert!(restored.state.locations.is_empty());
    let mut replica = Replica::new(&world);
    assert!(
        !replica.step(&mut world, Step::Release(2)),
        "nothing is removed"
    );
    for (node, is_partial) in [(0, true), (1, false)] {
        let mut tracker = Tracker::new(&world.ledger);
        assert_eq!(
            tracker.follow(&world.step(Step::Confirm(node))[0]),
            Err(Reload)
        );
        let now = snapshot(&world);
        assert_eq!((now.is_partial, now.state.locations.len()), (is_partial, 2));
    }
}

/// Promise: a large snapshot comes in messages below 1 MB, which together have all of it.
#[test]
fn a_large_snapshot_comes_in_chunks() {
    let located = |number: u64| {
        let address = IpAddr::from(Ipv6Addr::from_bits(0xfd00 << 112 | u128::from(number)));
        let node = (1 << 60) + number;
        (
            address,
            Location {
                node,
                is_static: true,
                handover: u32::MAX - 2,
            },
        )
    };
    let changes = Changes {
        locations: (0..60_000).map(located).collect(),
        ..Changes::default()
    };
    let (head, mut mirror) = (Head::default(), Mirror::default());
    let messages = wire::snapshot(&head, &changes);
    assert!(
        messages
            .iter()
            .all(|one| one.len() < 1 << 20 && !decode(one).synced)
    );
    mirror.apply(&messages);
    assert_eq!(mirror.state.locations.len(), 60_000);
}

/// Promise: settings and peers reach nodes as changes, and only the switch to BGP takes a snapshot.
#[test]
fn outside_settings_reach_the_nodes() {
    let mut world = World::new();
    let (mut replica, mut mirror) = (Replica::new(&world), snapshot(&world));
    assert!(replica.step(&mut world, Step::Announce(Announce::Link)));
    assert!(replica.step(&mut world, Step::Peer));
    replica.update(&mut mirror);
    assert_eq!(mirror.state.announced["pods"], "link");
    assert_eq!(mirror.state.passwords, ["secret"]);
    let row = world.ledger.bgp_peers().next().expect("there");
    assert_eq!(super::bgp_peer(row).password, "");
    let groups = world.step(Step::Announce(Announce::Bgp));
    assert_eq!(replica.tracker.follow(&groups[0]), Err(Reload));
}

/// Promise: a static pod that moved after the backup keeps a winning number, in partial snapshots and after them.
#[test]
fn a_restore_lowers_no_handover_number() {
    let mut world = World::new();
    let number = |world: &World| snapshot(world).state.handovers[&world::addresses(1)[0]];
    for step in [
        Step::Announce(Announce::Bgp),
        Step::Claim(1),
        Step::Bind(0, 1),
    ] {
        world.step(step);
    }
    let (backup, first) = (world.ledger.clone(), number(&world));
    world.step(Step::Release(1));
    world.step(Step::Bind(1, 1));
    let (report, moved) = (world.report(1), number(&world));
    world.ledger = backup;
    world.step(Step::Restore);
    world.apply(report);
    assert!(snapshot(&world).is_partial);
    let stray = number(&world);
    world.step(Step::Confirm(0));
    let numbers = [first, moved, stray, number(&world)];
    assert!(numbers.is_sorted_by(|one, next| one < next), "{numbers:?}");
    assert_eq!(snapshot(&world).state, world.expected());
}
