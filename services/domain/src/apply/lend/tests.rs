use crate::apply::testing::*;
use crate::command::*;
use crate::id::*;
use crate::invariant;
use crate::outcome::{Outcome, Refusal};
use crate::row::{AddressState, Allocation, Policy};
use std::sync::Arc;

/// worker-1's agent has 10.0.0.5 and 10.0.0.6.
fn world() -> (World, SessionEpoch) {
    let mut world = World::new();
    let session = world.lend(&["10.0.0.5", "10.0.0.6"]);
    (world, session)
}

fn is_lent(world: &World, address: &str) -> bool {
    matches!(world.state(address), Some(AddressState::Lent { .. }))
}

/// The agent gave this address to the sandbox by itself.
fn given(world: &World, session: SessionEpoch, container: &str, address: &str) -> BindLent {
    let mut bind = world.add(container, address);
    bind.session = Some(session);
    BindLent {
        bind,
        given_wall_ms: Some(7),
    }
}

fn heard(world: &mut World, lent: BindLent) -> (Arc<Allocation>, bool) {
    match world.done(Command::BindLent(lent)) {
        Outcome::Bound {
            allocation,
            created,
        } => (allocation, created),
        other => panic!("{other:?}"),
    }
}

/// Promise: what is lent to a node's agent nobody else binds, reclaims or lets go with its node, also long after the session has ended.
#[test]
fn nobody_else_has_what_is_lent() {
    let (mut world, session) = world();
    let node = world.nodes[0];
    world.done(Command::ExpireSession(ExpireSession {
        node,
        epoch: session,
    }));
    world.now_ms += 10_000_000;
    let taken = |refusal: Refusal| assert!(matches!(refusal, Refusal::Taken { .. }), "{refusal}");
    let bind = world.add("a", "10.0.0.5");
    taken(world.refused(Command::Bind(bind.clone())));
    let elsewhere = Bind {
        node: world.nodes[1],
        ..bind
    };
    taken(world.refused(Command::Bind(elsewhere)));
    taken(world.refused(Command::Reclaim(Reclaim {
        vswitch: world.vswitch,
        node,
        addresses: vec![ip("10.0.0.5")],
    })));
    let remove = |confirmed_dead| {
        Command::RemoveNode(RemoveNode {
            node,
            confirmed_dead,
        })
    };
    let refusal = world.refused(remove(false));
    assert!(
        refusal.to_string().contains("--confirmed-dead"),
        "{refusal}"
    );
    world.done(remove(true));
    // A pod may have had it until then.
    assert!(matches!(
        world.state("10.0.0.5"),
        Some(AddressState::Cooling { .. })
    ));
}

/// Promise: an agent returns what it was lent, and a late word of it does not touch what it was lent again.
#[test]
fn a_return_is_of_its_lending() {
    let (mut world, session) = world();
    let node = world.nodes[0];
    let seen = world.ledger.revision();
    let lend = |returned| {
        Command::Lend(Lend {
            node,
            session,
            addresses: vec![ip("10.0.0.5")],
            returned,
        })
    };
    assert!(matches!(world.refused(lend(None)), Refusal::Taken { .. }));
    assert_eq!(world.done(lend(Some(seen))), Outcome::Rows(1));
    assert!(!is_lent(&world, "10.0.0.5"));
    world.done(lend(None));
    assert_eq!(world.done(lend(Some(seen))), Outcome::Rows(0));
    assert!(is_lent(&world, "10.0.0.5"));
    world.done(Command::ExpireSession(ExpireSession {
        node,
        epoch: session,
    }));
    let over = world.refused(lend(Some(world.ledger.revision())));
    assert!(matches!(over, Refusal::SessionOver { .. }), "{over}");
}

/// Promise: a new session, and a new boot, leave what is lent as it is: after a reboot without a leader pods need it most.
#[test]
fn lending_outlives_sessions_and_boots() {
    let (mut world, session) = world();
    let node = world.nodes[0];
    world.done(Command::ExpireSession(ExpireSession {
        node,
        epoch: session,
    }));
    world.open(node, "boot-1", Revision(0));
    world.open(node, "boot-2", Revision(0));
    assert!(is_lent(&world, "10.0.0.5") && is_lent(&world, "10.0.0.6"));
}

/// Promise: what an agent gave to a pod by itself is bound when it says so, with the time at which it was; once more it changes nothing.
#[test]
fn the_agents_binds_are_heard() {
    let (mut world, session) = world();
    world.now_ms += 600_000;
    let lent = given(&world, session, "a", "10.0.0.5");
    let (allocation, created) = heard(&mut world, lent.clone());
    assert!(created);
    assert_eq!(allocation.bound_wall_ms, 7);
    assert_eq!(allocation.bound_at_ms, world.now_ms);
    let (again, created) = heard(&mut world, lent);
    assert_eq!((again, created), (allocation, false));
    assert!(world.release(world.del("a")));
    assert_eq!(invariant::check_all(&world.ledger), []);
}

/// Promise: where the ledger bound another address for the same attachment, and the answer was lost, the pod has what its agent gave it:
/// the other one rests, or is kept for its claim. Of a lent address that was only offered a claim is made as of any other.
#[test]
fn the_agents_word_wins() {
    let (mut world, session) = world();
    world.bind(world.add("a", "10.0.0.20"));
    let lent = given(&world, session, "a", "10.0.0.5");
    heard(&mut world, lent);
    assert!(matches!(
        world.state("10.0.0.20"),
        Some(AddressState::Cooling { .. })
    ));
    world.claim("10.0.0.9", Policy::Never);
    world.bind(world.add_static("b", "10.0.0.9"));
    let mut lent = given(&world, session, "b", "10.0.0.6");
    lent.bind.pod.name = name("web-0", PodName::new);
    let (allocation, _) = heard(&mut world, lent);
    assert_eq!(allocation.claim, None);
    assert!(matches!(
        world.state("10.0.0.9"),
        Some(AddressState::Held { .. })
    ));
    assert_eq!(invariant::check_all(&world.ledger), []);
}

/// Promise: the leader binds a lent address that the agent offers, and nothing else by that word; an agent gives no address that it was not
/// lent, and none to a pod whose DEL was heard.
#[test]
fn only_what_is_lent_is_bound_so() {
    let (mut world, session) = world();
    let mut offered = given(&world, session, "a", "10.0.0.5");
    offered.given_wall_ms = None;
    let mut free = offered.clone();
    free.bind.addresses = vec![ip("10.0.0.30")];
    assert!(matches!(
        world.refused(Command::BindLent(free)),
        Refusal::Taken { .. }
    ));
    heard(&mut world, offered);
    let stolen = given(&world, session, "b", "10.0.0.30");
    assert!(matches!(
        world.refused(Command::BindLent(stolen)),
        Refusal::Taken { .. }
    ));
    let late = given(&world, session, "c", "10.0.0.6");
    world.release(world.del("c"));
    assert!(matches!(
        world.refused(Command::BindLent(late)),
        Refusal::Tombstone { .. }
    ));
    let mut nobodys = given(&world, session, "d", "10.0.0.6");
    nobodys.bind.session = None;
    assert!(matches!(
        world.refused(Command::BindLent(nobodys)),
        Refusal::Invalid { .. }
    ));
}
