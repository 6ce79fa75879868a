//! Recoveries that begin on a node's word.

use super::*;
use crate::row::{REPORTS_WITHIN_MS, UNKNOWN_NODES};

fn with_pod() -> World {
    let mut world = World::new();
    world.bind(world.add("old", ADDRESS));
    world
}

fn roll_back(world: &mut World) {
    world.done(Command::Recover(Recover {
        cluster: world.ledger.cluster().clone(),
        kind: RecoveryKind::RolledBack,
        revision_jump: JUMP_MIN,
        unknown_nodes: true,
    }));
}

fn time_out(world: &mut World) {
    world.done(Command::ConfirmNode(ConfirmNode {
        node: UNKNOWN_NODES,
        word: Word::Timeout,
        live: Vec::new(),
    }));
}

/// Promise: after 45 s the ledger goes on without a silent node, which keeps its pods and stays listed until it reports. A restore
/// waits on (the control).
#[test]
fn a_silent_node_is_not_waited_for() {
    let mut world = with_pod();
    roll_back(&mut world);
    say(&mut world, 1, Word::Report, &[]);
    time_out(&mut world);
    assert!(world.ledger.is_recovering());
    world.now_ms += REPORTS_WITHIN_MS;
    time_out(&mut world);
    assert!(!world.ledger.is_recovering());
    assert_eq!(holder(&world, ADDRESS), Some("old"));
    let silent = |world: &World| world.ledger.recovery().expect("it had one").waiting.clone();
    assert_eq!(silent(&world), [world.nodes[0]].into());
    say(
        &mut world,
        0,
        Word::Report,
        &[dynamic("late", "10.0.0.10", 900)],
    );
    assert_eq!(holder(&world, "10.0.0.10"), Some("late"));
    assert!(silent(&world).is_empty());

    let mut world = restored(|_| {});
    world.now_ms += REPORTS_WITHIN_MS;
    time_out(&mut world);
    assert!(world.ledger.is_recovering());
}

/// Promise: a report takes no dynamic address from a pod that its own node confirms. It gets that of an ended pod (the control).
#[test]
fn a_confirmed_pod_keeps_its_address() {
    let running = [dynamic("old", ADDRESS, 5)];
    for (own, expected) in [(&running[..], "old"), (&[], "rival")] {
        let mut world = with_pod();
        roll_back(&mut world);
        report(&mut world, [1, 0], [own, &[dynamic("rival", ADDRESS, 900)]]);
        world.now_ms += REPORTS_WITHIN_MS;
        time_out(&mut world);
        assert_eq!(holder(&world, ADDRESS), Some(expected));
    }
}

/// Promise: an outvoted node's pods get free addresses and their claims, but no other node's address and no route outside the subnets.
#[test]
fn an_outvoted_node_takes_nothing_from_others() {
    let mut world = with_pod();
    for live in [
        dynamic("rival", ADDRESS, 900),
        dynamic("outside", "192.168.0.7", 900),
        dynamic("free", "10.0.0.10", 900),
        claimed("static", "10.0.0.11", 900),
    ] {
        say(&mut world, 1, Word::Outvoted, &[live]);
    }
    assert_eq!(holder(&world, ADDRESS), Some("old"));
    assert_eq!(holder(&world, "10.0.0.10"), Some("free"));
    assert_eq!(holder(&world, "10.0.0.11"), Some("static"));
    assert!(world.ledger.claim_named(&claim_name("web-0")).is_some());
    assert_eq!(world.ledger.strays().count(), 0);
}
