use crate::Ledger;
use crate::apply::SETTLE_MS;
use crate::apply::testing::*;
use crate::command::*;
use crate::id::*;
use crate::invariant;
use crate::outcome::Refusal;
use crate::row::{Allocation, Announce, ClaimState, Policy};
use std::sync::Arc;

const ADDRESS: &str = "10.0.0.7";

fn of_vm() -> ClaimName {
    ClaimName {
        identity: ClaimIdentity::parse("vm=db").expect("a name"),
        ..claim_name("db")
    }
}

fn start(world: &World, pod: &str, node: usize) -> Bind {
    let (name, policy) = (of_vm(), Policy::Delete);
    Bind {
        node: world.nodes[node],
        claim: BindClaim::Owned { name, policy },
        ..world.add(pod, ADDRESS)
    }
}

fn join(world: &World, pod: &str, source: &Allocation) -> Bind {
    Bind {
        node: world.nodes[1],
        claim: BindClaim::Standby {
            claim: source.claim.expect("static"),
            vm: name("db", PodName::new),
            instance: name("instance-1", PodUid::new),
            source: source.pod.uid.clone(),
        },
        ..world.add(pod, ADDRESS)
    }
}

fn running() -> (World, Arc<Allocation>) {
    let mut world = World::new();
    let source = world.bind(start(&world, "source", 0));
    (world, source)
}

fn del(world: &World, row: &Allocation) -> Release {
    Release {
        node: row.node,
        pod_gone: true,
        ..world.del(row.key.container.as_str())
    }
}

fn switch(world: &mut World, to: &Allocation) {
    let (claim, to) = (to.claim.expect("static"), to.generation);
    world.done(Command::SwitchSandbox(SwitchSandbox { claim, to }));
    assert_eq!(
        world.ledger.holder(ip(ADDRESS)).map(|row| row.generation),
        Some(to)
    );
}

/// Promise (A1, A10, H2): whichever sandbox ends, by whatever proof, before or after the switch, the other keeps the address.
#[test]
fn every_end_leaves_the_other_sandbox() {
    for case in 0..12 {
        let (mut world, source) = running();
        let begun = (world.ledger.clone(), world.groups.len());
        let target = world.bind(join(&world, "target", &source));
        assert_eq!(world.ledger.holder(ip(ADDRESS)), Some(&source));
        if case % 2 == 1 {
            switch(&mut world, &target);
        }
        let copy = Ledger::from_records(world.ledger.compact_records()).expect("whole");
        assert_eq!(copy.digest(), world.ledger.digest());
        let (gone, left) = if case / 2 % 2 == 0 {
            (&source, &target)
        } else {
            (&target, &source)
        };
        match case / 4 {
            0 => drop(world.release(del(&world, gone))),
            1 => drop(world.open(gone.node, "boot-2", Revision(0))),
            _ => drop(world.done(Command::RemoveNode(RemoveNode {
                node: gone.node,
                confirmed_dead: true,
            }))),
        }
        assert_eq!(world.ledger.allocations_len(), 1, "case {case}");
        let holder = world.ledger.holder(ip(ADDRESS)).expect("bound");
        assert_eq!(
            (&holder.key, holder.is_standby),
            (&left.key, false),
            "case {case}"
        );
        let mut replayed = begun.0;
        for group in &world.groups[begun.1..] {
            invariant::steps_allowed(group).expect("allowed");
            invariant::handover_has_proof(&replayed, group).expect("proven");
            replayed.replay(group).expect("it follows");
        }
        assert_eq!(replayed.digest(), world.ledger.digest());
    }
}

/// Promise: a repeated switch changes nothing, and a failure after the switch can go back.
#[test]
fn a_switch_names_where_it_goes() {
    let (mut world, source) = running();
    let target = world.bind(join(&world, "target", &source));
    switch(&mut world, &target);
    let revision = world.ledger.revision();
    switch(&mut world, &target);
    assert_eq!(world.ledger.revision(), revision);
    switch(&mut world, &source);
}

/// Promise (A1): there is no third sandbox, no second one beside another holder, and none on the holder's node.
#[test]
fn a_second_sandbox_needs_its_source() {
    let (mut world, source) = running();
    let near = Bind {
        node: source.node,
        ..join(&world, "near", &source)
    };
    assert!(
        world
            .refused(Command::Bind(near))
            .to_string()
            .contains("the same node")
    );
    let target = world.bind(join(&world, "target", &source));
    let refusal = world.refused(Command::Bind(join(&world, "stale", &target)));
    assert!(matches!(refusal, Refusal::Taken { .. }), "{refusal}");
    for third in [join(&world, "third", &source), start(&world, "third", 1)] {
        let refusal = world.refused(Command::Bind(third));
        assert!(
            matches!(refusal, Refusal::HeldByLiveHolder { .. }),
            "{refusal}"
        );
    }
    let refusal = world.refused(Command::DeleteClaim(DeleteClaim {
        claim: source.claim.expect("static"),
        override_holder: true,
        policy_fired: false,
    }));
    assert!(refusal.to_string().contains("live migration"), "{refusal}");
}

/// Promise (A1): the claim outlives its pods, and the next instance waits for the link of either.
#[test]
fn the_next_instance_waits_for_both_links() {
    let (mut world, source) = running();
    let target = world.bind(join(&world, "target", &source));
    world.release(del(&world, &source));
    world.open(target.node, "boot-2", Revision(0));
    let claim = world.ledger.claim_named(&of_vm()).expect("kept");
    assert!(matches!(claim.state, ClaimState::Held { .. }) && claim.migration.is_none());
    world.refused(Command::Bind(start(&world, "next", 0)));
    world.now_ms += SETTLE_MS;
    let next = world.bind(start(&world, "next", 0));
    world.release(del(&world, &next));
    assert!(world.ledger.claim_named(&of_vm()).is_some());
}

/// Promise (A1, negative control): a standby without its migration breaks the rule, and so does a migration without its standby.
#[test]
fn half_a_pair_is_found() {
    let (mut world, source) = running();
    world.bind(join(&world, "target", &source));
    let group = world.groups.pop().expect("the bind");
    assert_eq!(group.changes.len(), 2);
    for change in group.changes {
        let (mut half, _) = running();
        half.ledger.install(&[change]);
        assert!(
            invariant::check_all(&half.ledger)
                .iter()
                .any(|broken| broken.id == "A1")
        );
    }
}

/// Promise: the hand-over number grows when the guest moves, and not when its target is prepared.
#[test]
fn a_switch_is_a_handover() {
    let (mut world, source) = running();
    world.announce(Announce::Bgp);
    let target = world.bind(join(&world, "target", &source));
    for (to, expected) in [(&source, 0), (&target, 1), (&target, 1), (&source, 2)] {
        switch(&mut world, to);
        assert_eq!(world.ledger.handover(ip(ADDRESS)), expected);
    }
}
