use super::*;
use crate::apply::testing::*;
use crate::choose::{Families, VSwitchPool, former_set};
use crate::command::{CreateClaim, DeleteClaim, DeleteVSwitch};
use crate::id::ClaimId;
use crate::row::{Policy, Quota};
use crate::version::V13;

const ADDRESS: &str = "10.0.0.7";

fn world() -> World {
    let mut world = World::new();
    world.raise(V13);
    world
}

fn delete(claim: ClaimId, policy_fired: bool) -> Command {
    Command::DeleteClaim(DeleteClaim {
        claim,
        override_holder: false,
        policy_fired,
    })
}

fn create(world: &World, pod: &str) -> Command {
    Command::CreateClaim(CreateClaim {
        name: claim_name(pod),
        vswitch: world.vswitch,
        addresses: vec![ip(ADDRESS)],
        policy: Policy::Never,
        security_groups: Vec::new(),
    })
}

fn awaiting(pod: &str, address: &str, is_awaited: bool) -> Command {
    Command::AwaitAddress(AwaitAddress {
        address: ip(address),
        claim: claim_name(pod),
        is_awaited,
    })
}

fn cool_down(world: &mut World) {
    world.now_ms += 3_600_000;
    world.expire();
}

/// Returns the addresses that the vSwitch's pool chooses for ordinary pods, until it has no more.
fn drain(pool: &mut VSwitchPool) -> Vec<IpAddr> {
    let families = Families::of(pool.vswitch());
    pool.take(u32::MAX, families).concat()
}

/// Promise: a deleted claim's address is remembered for the claim's name, and another pod gets the
/// address only when no other is free. The ledger then forgets the former claim.
#[test]
fn a_deleted_claims_address_is_given_last() {
    let mut world = world();
    let id = world.claim(ADDRESS, Policy::Never);
    let name = world.ledger.claim(id).expect("created").name.clone();
    world.done(delete(id, false));
    cool_down(&mut world);
    let former = |world: &World| former_set(&world.ledger, &name, &[world.vswitch], &[]);
    assert_eq!(former(&world), Some((world.vswitch, vec![ip(ADDRESS)])));
    let stranger = claim_name("stranger");
    assert_eq!(
        former_set(&world.ledger, &stranger, &[world.vswitch], &[]),
        None
    );

    let mut pool = VSwitchPool::new(&world.ledger, world.vswitch).expect("it exists");
    let others = drain(&mut pool);
    assert!(others.contains(&ip("10.0.0.8")) && !others.contains(&ip(ADDRESS)));
    let last = pool.take_remembered(Families::of(pool.vswitch()), None);
    assert_eq!(last, Some(vec![ip(ADDRESS)]));

    world.bind(world.add("c1", ADDRESS));
    assert_eq!(former(&world), None);
}

/// Promise: an address that a release policy has freed is not remembered, so that short-lived pods
/// leave no rows behind.
#[test]
fn a_policy_leaves_no_earmark() {
    let mut world = world();
    let id = world.claim(ADDRESS, Policy::Delete);
    world.bind(world.add_static("c1", ADDRESS));
    world.release(world.del("c1"));
    world.done(delete(id, true));
    assert!(world.ledger.claim(id).is_none());
    assert!(world.ledger.earmarks().is_empty());
}

/// Promise: an address that a claim waits for stays with its running pod, and then goes to no other
/// pod or claim. Control: others can have the address once the claim stops waiting.
#[test]
fn an_awaited_address_goes_only_to_its_claim() {
    for is_withdrawn in [false, true] {
        let mut world = world();
        world.bind(world.add("c1", ADDRESS));
        world.done(awaiting("gateway", ADDRESS, true));
        world.refused(awaiting("rival", ADDRESS, true));
        world.done(awaiting("rival", ADDRESS, false));
        assert_eq!(world.ledger.phase(ip(ADDRESS)), Phase::Bound);
        world.release(world.del("c1"));
        cool_down(&mut world);
        if is_withdrawn {
            world.done(awaiting("gateway", ADDRESS, false));
        }
        let mut pool = VSwitchPool::new(&world.ledger, world.vswitch).expect("it exists");
        assert_eq!(drain(&mut pool).contains(&ip(ADDRESS)), is_withdrawn);
        assert_eq!(
            pool.take_remembered(Families::of(pool.vswitch()), None),
            None
        );
        let ordinary = world.apply(Command::Bind(world.add("c2", ADDRESS)));
        assert_eq!(ordinary.result.is_ok(), is_withdrawn);
        if !is_withdrawn {
            let refusal = world.refused(create(&world, "rival")).to_string();
            assert!(refusal.contains("gateway"), "{refusal}");
            world.done(create(&world, "gateway"));
        }
        assert!(world.ledger.earmarks().is_empty());
    }
}

/// Promise: a re-created claim gets its address back, even if another claim waits for that address.
#[test]
fn the_former_claim_comes_before_a_waiting_one() {
    let mut world = world();
    let Outcome::Claim { id, .. } = world.done(create(&world, "owner")) else {
        panic!("a claim was created");
    };
    world.done(awaiting("rival", ADDRESS, true));
    world.done(delete(id, false));
    cool_down(&mut world);
    world.refused(create(&world, "third"));
    world.done(create(&world, "owner"));
}

/// Promise: a namespace cannot wait for more addresses than its quota allows.
#[test]
fn waiting_counts_against_the_quota() {
    let mut world = world();
    let name = claim_name("first");
    world.done(Command::SetQuota(Quota {
        cluster: name.cluster,
        namespace: name.namespace,
        addresses: None,
        static_addresses: Some(1),
    }));
    world.done(awaiting("first", ADDRESS, true));
    let refusal = world.refused(awaiting("second", "10.0.0.8", true));
    assert!(matches!(refusal, Refusal::QuotaExceeded { .. }));
}

/// Promise: earmarks survive a snapshot and the operator's copy, and end with their vSwitch.
#[test]
fn earmarks_last_as_long_as_their_vswitch() {
    let mut world = world();
    let id = world.claim(ADDRESS, Policy::Never);
    world.done(delete(id, false));
    cool_down(&mut world);
    let loaded = Ledger::from_records(world.ledger.records()).expect("it loads");
    let copied = Ledger::from_copy(world.ledger.copy()).expect("it loads");
    for ledger in [&loaded, &copied] {
        assert!(ledger.earmark(ip(ADDRESS)).is_some());
    }
    let name = world
        .ledger
        .vswitch(world.vswitch)
        .expect("it exists")
        .name
        .clone();
    world.done(Command::DeleteVSwitch(DeleteVSwitch { name }));
    assert!(world.ledger.earmarks().is_empty());
}
