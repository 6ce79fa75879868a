use crate::apply::testing::*;
use crate::command::*;
use crate::id::*;
use crate::outcome::{Outcome, Refusal};
use crate::row::{AddressState, Allocation, BOUND_AHEAD, Policy};
use std::sync::Arc;

/// Interfaces eth0, net1 and so on of one sandbox, with these addresses. All but the first are bound ahead.
fn interfaces(world: &World, container: &str, addresses: &[&str]) -> Vec<Bind> {
    let bind = |(place, address): (usize, &&str)| {
        let mut bind = world.add(container, address);
        if place > 0 {
            bind.key = beside(container, place).into();
            bind.parameters = BOUND_AHEAD;
        }
        bind
    };
    addresses.iter().enumerate().map(bind).collect()
}

fn beside(container: &str, place: usize) -> AttachmentKey {
    AttachmentKey {
        interface: name(&format!("net{place}"), InterfaceName::new),
        ..key(container)
    }
}

fn all(binds: Vec<Bind>) -> Command {
    Command::BindAll(BindAll { binds })
}

fn bound(world: &mut World, binds: Vec<Bind>) -> Vec<Arc<Allocation>> {
    match world.done(all(binds)) {
        Outcome::AllBound(bound) => bound.into_iter().map(|(row, _)| row).collect(),
        other => panic!("{other:?}"),
    }
}

/// Promise: every interface gets its address by one command, each in a generation of its own, and a repeat changes nothing.
#[test]
fn all_are_bound_at_once() {
    let mut world = World::new();
    let binds = interfaces(&world, "a", &["10.0.0.5", "10.0.0.6", "10.0.0.7"]);
    let rows = bound(&mut world, binds.clone());
    let generations: Vec<u64> = rows.iter().map(|row| row.generation.0).collect();
    let last = world.ledger.revision().0;
    assert_eq!(generations, [last - 2, last - 1, last]);
    assert_eq!(
        world.ledger.node_allocations(world.nodes[0]).count(),
        3,
        "each is found by its generation"
    );
    let again = world.done(all(binds));
    let known = rows.into_iter().map(|row| (row, false)).collect();
    assert_eq!(again, Outcome::AllBound(known));
    assert_eq!(world.ledger.revision().0, last);
}

/// Promise: whichever of them is refused, nothing has changed, and the refusal names it.
#[test]
fn one_that_is_refused_refuses_all() {
    let addresses = ["10.0.0.5", "10.0.0.6", "10.0.0.7", "10.0.0.8"];
    for refused in 0..addresses.len() {
        let mut world = World::new();
        world.bind(world.add("other", addresses[refused]));
        let (before, chain) = (world.ledger.digest(), world.ledger.chain());
        let binds = interfaces(&world, "a", &addresses);
        let key = binds[refused].key.clone();
        let taken = Refusal::Taken {
            address: ip(addresses[refused]),
        };
        let why = Box::new(taken);
        let groups = world.groups.len();
        assert_eq!(world.refused(all(binds)), Refusal::NotAll { key, why });
        assert_eq!(world.ledger.digest(), before);
        assert_eq!((world.ledger.chain(), world.groups.len()), (chain, groups));
    }
}

/// Promise: two interfaces never get one address, one claim, or a node's last room.
#[test]
fn they_count_together() {
    let mut world = World::new();
    let refused = |world: &mut World, binds: Vec<Bind>| match world.refused(all(binds)) {
        Refusal::NotAll { key, why } => {
            assert_eq!(key.interface.as_str(), "net1");
            *why
        }
        other => panic!("{other}"),
    };
    let binds = interfaces(&world, "a", &["10.0.0.5", "10.0.0.5"]);
    let why = refused(&mut world, binds);
    assert!(matches!(why, Refusal::Taken { .. }), "{why}");

    world.claim("10.0.0.9", Policy::Never);
    let mut binds = vec![world.add_static("a", "10.0.0.9"); 2];
    binds[1].key = beside("a", 1).into();
    let why = refused(&mut world, binds);
    assert!(matches!(why, Refusal::HeldByLiveHolder { .. }), "{why}");

    let mut small = register_node("worker-3", "i-3");
    (small.eni_slots, small.addresses_per_eni) = (1, 1);
    let small = world.node(small);
    let mut binds = interfaces(&world, "a", &["10.0.0.5", "10.0.0.6"]);
    binds.iter_mut().for_each(|bind| bind.node = small);
    let why = refused(&mut world, binds.clone());
    assert!(matches!(why, Refusal::NodeFull { .. }), "{why}");
    binds.truncate(1);
    bound(&mut world, binds);
}

/// Promise: who asks later for an interface that was bound ahead finds it, whatever the parameters; from then on they are its own.
#[test]
fn what_was_bound_ahead_waits_for_whoever_asks() {
    let mut world = World::new();
    let binds = interfaces(&world, "a", &["10.0.0.5", "10.0.0.6"]);
    let ahead = bound(&mut world, binds.clone()).remove(1);
    world.now_ms += 10;
    let mut asked = binds[1].clone();
    (asked.parameters, asked.invoked_at_ms) = ([3; 16], world.now_ms);
    let mut stranger = asked.clone();
    stranger.pod.name = name("other", PodName::new);
    let refusal = world.refused(Command::Bind(stranger));
    assert!(matches!(refusal, Refusal::ParametersChanged { .. }));
    match world.done(Command::Bind(asked.clone())) {
        Outcome::Bound {
            allocation,
            created: false,
        } => {
            assert_eq!(allocation.generation, ahead.generation);
            assert_eq!(allocation.parameters, asked.parameters);
        }
        other => panic!("{other:?}"),
    }
    asked.parameters = [4; 16];
    let refusal = world.refused(Command::Bind(asked));
    assert!(matches!(refusal, Refusal::ParametersChanged { .. }));
}

/// Promise: what nobody has asked for ends with the DEL of what somebody did; what was asked for (the control) waits for its own.
#[test]
fn what_nobody_asked_for_does_not_leak() {
    let mut world = World::new();
    let binds = interfaces(&world, "a", &["10.0.0.5", "10.0.0.6", "10.0.0.7"]);
    bound(&mut world, binds.clone());
    let others = interfaces(&world, "b", &["10.0.0.15", "10.0.0.16"]);
    bound(&mut world, others);
    let mut asked = binds[1].clone();
    asked.parameters = [3; 16];
    world.done(Command::Bind(asked));
    assert!(world.release(world.del("a")));
    assert!(world.ledger.allocation(&beside("a", 1)).is_some());
    assert!(world.ledger.allocation(&beside("a", 2)).is_none());
    assert!(matches!(
        world.state("10.0.0.7"),
        Some(AddressState::Cooling { .. })
    ));
    assert!(world.ledger.allocation(&beside("b", 1)).is_some());
    let mut del = world.del("a");
    del.key = beside("a", 1);
    assert!(world.release(del));
    assert_eq!(world.ledger.allocations_len(), 2);
}

/// Promise: a newer sandbox of the pod that wants fewer interfaces leaves none of the older one's behind.
#[test]
fn a_newer_sandbox_ends_what_was_bound_ahead() {
    let mut world = World::new();
    let binds = interfaces(&world, "a", &["10.0.0.5", "10.0.0.6"]);
    bound(&mut world, binds.clone());
    world.now_ms += 10;
    let mut newer = world.add("b", "10.0.0.7");
    newer.pod = binds[0].pod.clone();
    world.bind(newer);
    assert_eq!(world.ledger.allocations_len(), 1);
}

/// Promise: a list that is no pod's interfaces is refused as a whole, with the reason.
#[test]
fn a_list_that_makes_no_sense() {
    let mut world = World::new();
    let many: Vec<String> = (1..=17).map(|n| format!("10.0.0.{n}")).collect();
    let many: Vec<&str> = many.iter().map(String::as_str).collect();
    let many = interfaces(&world, "a", &many);
    let good = many[..2].to_vec();
    let mut twice = good.clone();
    let interface = twice[0].key.interface.clone();
    let second = Arc::make_mut(&mut twice[1].key);
    (second.interface, second.network) = (interface, name("storage", NetworkName::new));
    let strangers = vec![good[0].clone(), world.add("b", "10.0.0.9")];
    for (binds, reason) in [
        (Vec::new(), "must have 1 to 16 entries, but has 0"),
        (many, "must have 1 to 16 entries, but has 17"),
        (twice, "eth0 is listed twice"),
        (
            strangers,
            "eth0 belongs to a different pod sandbox than the first interface",
        ),
    ] {
        let refusal = world.refused(all(binds));
        assert_eq!(refusal.to_string(), format!("interfaces: {reason}"));
    }
    let answer = world.propose(proposal(all(good.clone()), "an-id"));
    assert!(answer.result.is_err());
    bound(&mut world, good);
}
