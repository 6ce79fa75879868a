//! Deleted Nodes during a recovery.

use super::*;
use berth_domain::apply::JUMP_MIN;
use berth_domain::command::{ConfirmNode, Recover, Word};
use berth_domain::row::RecoveryKind;

/// Node n1 owes its report, and its Node is deleted.
fn recovering(has_joined: bool) -> World {
    recover(World::new(), has_joined, OPERATOR)
}

fn recover(mut world: World, has_joined: bool, ordered_by: &str) -> World {
    let mut register = register_node("n1", 0).command;
    if let Command::RegisterNode(register) = &mut register {
        register.joined = has_joined;
    }
    world.apply(register);
    let mut order = proposal(Command::Recover(Recover {
        cluster: ClusterId::new("rebuilt").expect("a name"),
        kind: RecoveryKind::Restored,
        revision_jump: JUMP_MIN,
        unknown_nodes: true,
    }));
    order.principal = Principal::new(ordered_by).expect("a name");
    world.propose(order);
    world.say(node(true, false, ""));
    world
}

fn forgotten_after_ms(mut world: World) -> Option<u64> {
    (0..400).find_map(|_| {
        assert!(world.looks().is_empty());
        let now_ms = world.evidence.sessions.served_ms()?;
        world.orphans.take_deserted(now_ms).pop().map(|_| now_ms)
    })
}

/// Promise: a recovery stops waiting for a deleted Node after the usual time, but never before its lease has run out.
#[test]
fn a_deleted_node_is_not_awaited() {
    let after_ms = forgotten_after_ms(recovering(true)).expect("forgotten");
    assert!(
        (NODE_GONE_ALONE_MS..NODE_GONE_ALONE_MS + 5_000).contains(&after_ms),
        "{after_ms}"
    );

    let mut leased = recovering(true);
    leased.evidence.sessions = Sessions::new(leased.clock.clone(), Times::of_ttl(300_000));
    leased.evidence.sessions.lead();
    assert!(forgotten_after_ms(leased) >= Some(300_000));
}

/// Promise: a recovery forgets no machine that may live. The test above is the negative control.
#[test]
fn a_node_that_may_live_is_kept() {
    let mut silent = recovering(true);
    silent.say(node(false, false, ""));
    assert_eq!(forgotten_after_ms(silent), None);

    let mut reported = recovering(true);
    reported.apply(Command::ConfirmNode(ConfirmNode {
        node: reported.node(),
        word: Word::Report,
        live: Vec::new(),
    }));
    assert_eq!(forgotten_after_ms(reported), None);

    let mut without_facts = recovering(true);
    without_facts.is_told = false;
    assert_eq!(forgotten_after_ms(without_facts), None);

    let outside_kubernetes = recovering(false);
    assert_eq!(forgotten_after_ms(outside_kubernetes), None);
}

/// Promise: after a rebuild, the time that the operator has observed is not waited again, but agents get theirs and leases run out.
/// Negative controls: too short an observation, a person's restore, and a deletion after the last heartbeat.
#[test]
fn the_operators_observation_counts() {
    let waited_s = |mut world: World, observed_ms| {
        world.heartbeat.nodes_missing_ms = observed_ms;
        // The first look takes a second.
        forgotten_after_ms(world).expect("forgotten") / 1_000 - 1
    };
    assert_eq!(waited_s(recovering(true), 120_000), 20);
    assert_eq!(waited_s(recovering(true), 99_000), 100);
    assert_eq!(waited_s(recover(World::new(), true, "alice"), 120_000), 100);

    let mut leased = World::new();
    let mut create = create_vswitch("b", "10.0.1.0/24", 0).command;
    if let Command::CreateVSwitch(create) = &mut create {
        create.lease = true;
    }
    leased.apply(create);
    assert_eq!(waited_s(recover(leased, true, OPERATOR), 120_000), 60);

    let mut world = recovering(true);
    world.heartbeat.nodes_missing_ms = 120_000;
    world.looks();
    world.say(node(true, false, ""));
    world.is_told = false;
    assert_eq!(forgotten_after_ms(world), None);
}

/// Promise: after a person's restore, a deleted Node counts as having a long lease. Without fencing `lease` it does not (control).
#[test]
fn a_restore_waits_a_long_lease_out() {
    for (has_leases, expected_s) in [(true, 315), (false, 100)] {
        let mut world = World::new();
        let mut create = create_vswitch("b", "10.0.1.0/24", 0).command;
        if let Command::CreateVSwitch(create) = &mut create {
            create.lease = has_leases;
        }
        world.apply(create);
        let after_ms = forgotten_after_ms(recover(world, true, "alice")).expect("forgotten");
        // The first look takes a second.
        assert_eq!(after_ms / 1_000 - 1, expected_s);
    }
}
