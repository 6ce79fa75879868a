use super::*;
use crate::apply::JUMP_MIN;
use crate::apply::testing::*;
use crate::command::{Command, Recover, Release};
use crate::id::{ClusterId, PodName, Revision};
use crate::invariant;
use crate::row::RecoveryKind;
use crate::version::{ClusterVersion, V6, V7};

mod in_place;

const ADDRESS: &str = "10.0.0.9";
const ORDERS: [[usize; 2]; 2] = [[0, 1], [1, 0]];

fn restored(backup: impl FnOnce(&mut World)) -> World {
    restored_at(newest(), backup)
}

fn restored_at(version: ClusterVersion, backup: impl FnOnce(&mut World)) -> World {
    let mut world = World::at(version);
    backup(&mut world);
    world.done(Command::Recover(Recover {
        cluster: name("other", ClusterId::new),
        kind: RecoveryKind::Restored,
        revision_jump: JUMP_MIN,
        unknown_nodes: false,
    }));
    world
}

fn with_static_pod(world: &mut World) {
    world.claim(ADDRESS, Policy::Never);
    world.bind(world.add_static("old", ADDRESS));
}

fn dynamic(container: &str, address: &str, generation: u64) -> Live {
    let add = World::new().add(container, address);
    Live {
        key: key(container),
        boot: add.boot,
        invoked_at_ms: 5,
        pod: add.pod,
        eni: None,
        addresses: add.addresses,
        bind: Some(ReportedBind {
            generation: Generation(generation),
            claim: None,
            policy: Policy::Delete,
            is_standby: false,
            subnets: Vec::new(),
        }),
    }
}

fn claimed(container: &str, address: &str, generation: u64) -> Live {
    let mut live = dynamic(container, address, generation);
    live.pod.name = name("web-0", PodName::new);
    live.bind.as_mut().expect("set").claim = Some(claim_name("web-0"));
    live
}

fn say(world: &mut World, node: usize, word: Word, live: &[Live]) {
    let (node, live) = (world.nodes[node], live.to_vec());
    world.done(Command::ConfirmNode(ConfirmNode { node, word, live }));
    assert_eq!(invariant::check_all(&world.ledger), []);
    assert_eq!(
        world.groups.iter().try_for_each(invariant::steps_allowed),
        Ok(())
    );
}

fn report(world: &mut World, order: [usize; 2], pods: [&[Live]; 2]) {
    for node in order {
        say(world, node, Word::Report, pods[node]);
    }
}

fn holder<'a>(world: &'a World, address: &str) -> Option<&'a str> {
    Some(world.ledger.holder(ip(address))?.key.container.as_str())
}

/// Promise: an address that has changed nodes is its running pod's, whichever node reports first, also with older agents. Cluster
/// version 6 keeps its old result (the control), until the version rises.
#[test]
fn the_order_of_reports_does_not_matter() {
    let moved = [Live {
        bind: None,
        ..claimed("new", ADDRESS, 0)
    }];
    for order in ORDERS {
        let mut world = restored(with_static_pod);
        report(&mut world, order, [&[], &moved]);
        assert_eq!(holder(&world, ADDRESS), Some("new"));
    }
    let mut world = restored_at(V6, with_static_pod);
    report(&mut world, [1, 0], [&[], &moved]);
    assert_eq!(holder(&world, ADDRESS), None);
    world.raise(V7);
    assert_eq!(holder(&world, ADDRESS), Some("new"));
}

/// Promise: of two sandboxes with one static address, the one that the lost cluster bound last holds it, and the fenced one has ended.
#[test]
fn the_later_bind_wins() {
    for order in ORDERS {
        for (first, generation, expected) in [
            ("old", 6, "new"),
            ("between", 50, "new"),
            ("last", 200, "last"),
        ] {
            let mut world = restored(with_static_pod);
            report(
                &mut world,
                order,
                [
                    &[claimed(first, ADDRESS, generation)],
                    &[claimed("new", ADDRESS, 100)],
                ],
            );
            assert_eq!(holder(&world, ADDRESS), Some(expected));
            assert_eq!(world.ledger.strays().count(), 0);
        }
    }
}

/// Promise: a migration's target takes the address only when its source has ended.
#[test]
fn a_standby_waits_for_its_source() {
    let mut target = [claimed("target", ADDRESS, 100)];
    target[0].bind.as_mut().expect("set").is_standby = true;
    for order in ORDERS {
        let mut world = restored(with_static_pod);
        report(
            &mut world,
            order,
            [&[claimed("source", ADDRESS, 50)], &target],
        );
        assert_eq!(holder(&world, ADDRESS), Some("source"));
        assert!(!world.ledger.has_rival(ip(ADDRESS)));
        world.release(world.del("source"));
        assert_eq!(holder(&world, ADDRESS), Some("target"));
    }
}

/// Promise: claims that were made, moved or deleted after the backup follow the running pods. A sandbox that is older than a claim does not
/// end it (the control).
#[test]
fn claims_follow_the_running_pods() {
    let claim = |world: &World| Some(world.ledger.claim_named(&claim_name("web-0"))?.addresses[0]);
    let mut world = restored(|_| {});
    report(&mut world, [0, 1], [&[claimed("new", ADDRESS, 100)], &[]]);
    assert_eq!(claim(&world), Some(ip(ADDRESS)));
    for (live, claimed_address, expected) in [
        (claimed("new", "10.0.0.20", 100), Some("10.0.0.20"), None),
        (dynamic("new", ADDRESS, 100), None, Some("new")),
        (dynamic("ancient", ADDRESS, 2), Some(ADDRESS), None),
    ] {
        let mut world = restored(with_static_pod);
        report(&mut world, [1, 0], [&[], &[live]]);
        assert_eq!(claim(&world), claimed_address.map(ip));
        assert_eq!(holder(&world, ADDRESS), expected);
    }
}

/// Promise: a pod of a lost subnet holds its address, and is adopted under the generation that its agent knows when the subnet is back.
#[test]
fn a_lost_subnet_gets_its_pods_back() {
    let (mut world, address) = (restored(|_| {}), "192.168.0.7");
    report(&mut world, [0, 1], [&[dynamic("far", address, 100)], &[]]);
    let generation = world
        .ledger
        .stray_holder(ip(address))
        .map(|row| row.generation());
    assert!(generation.is_some() && holder(&world, address).is_none());
    world.vswitch(create_vswitch(
        "vsw-b",
        subnet("192.168.0.0/24", None),
        None,
    ));
    assert_eq!(holder(&world, address), Some("far"));
    assert!(world.release(Release {
        generation,
        ..world.del("far")
    }));
}

/// Promise: a node that was confirmed too early still gets its pods adopted, also against what the backup has on a dead node. After its
/// first session it does not (the control).
#[test]
fn a_late_report_counts() {
    for (has_session, expected) in [(false, "new"), (true, "old")] {
        let mut world = restored(with_static_pod);
        say(&mut world, 0, Word::Admin, &[]);
        say(&mut world, 1, Word::Admin, &[]);
        if has_session {
            world.open(world.nodes[1], "boot-1", Revision(0));
        }
        say(&mut world, 1, Word::Report, &[claimed("new", ADDRESS, 100)]);
        assert_eq!(holder(&world, ADDRESS), Some(expected));
    }
}

/// Promise: of two pods that really share a dynamic address neither is forgotten, and the one that stays gets it.
#[test]
fn rivals_are_both_remembered() {
    let mut world = restored(|_| {});
    report(
        &mut world,
        [0, 1],
        [
            &[dynamic("one", ADDRESS, 100)],
            &[dynamic("two", ADDRESS, 50)],
        ],
    );
    assert!(world.ledger.has_rival(ip(ADDRESS)));
    world.release(world.del("one"));
    assert_eq!(holder(&world, ADDRESS), Some("two"));
    assert!(!world.ledger.has_rival(ip(ADDRESS)));
}

/// Promise: a fenced sandbox does not win because its agent is of an older release and reports first.
#[test]
fn an_older_agent_waits_too() {
    let fenced = [Live {
        bind: None,
        ..claimed("between", ADDRESS, 0)
    }];
    for order in ORDERS {
        let mut world = restored(with_static_pod);
        report(
            &mut world,
            order,
            [&fenced, &[claimed("new", ADDRESS, 100)]],
        );
        assert_eq!(holder(&world, ADDRESS), Some("new"));
    }
}

/// Promise: a static pod that is reported late is not forgotten because an unrelated pod has got its address.
#[test]
fn a_late_static_pod_stays_known() {
    let mut world = restored(|_| {});
    say(&mut world, 0, Word::Admin, &[]);
    say(&mut world, 1, Word::Admin, &[]);
    world.bind(world.add("unrelated", ADDRESS));
    say(
        &mut world,
        1,
        Word::Report,
        &[claimed("late", ADDRESS, 100)],
    );
    assert!(world.ledger.has_rival(ip(ADDRESS)));
    world.release(world.del("unrelated"));
    assert_eq!(holder(&world, ADDRESS), Some("late"));
}
