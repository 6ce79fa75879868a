use crate::apply::testing::*;
use crate::command::*;
use crate::id::*;
use crate::outcome::Refusal;
use crate::row::Policy;

fn transfer(claim: ClaimId, identity: ClaimIdentity, override_holder: bool) -> Command {
    Command::TransferClaim(TransferClaim {
        claim,
        to: ClaimName {
            identity,
            ..claim_name("any")
        },
        override_holder,
    })
}

fn pod(text: &str) -> ClaimIdentity {
    ClaimIdentity::Pod(name(text, PodName::new))
}

/// Promise: a claim goes over with its address, to a pod's name or to a key; its old pod has no more right to it, and from a live holder it
/// goes only by an audited word.
#[test]
fn a_claim_goes_over() {
    let mut world = World::new();
    let claim = world.claim("10.0.0.9", Policy::Never);
    let old = world.add_static("c1", "10.0.0.9");
    world.bind(old.clone());
    let refused = world.refused(transfer(claim, pod("db-1"), false));
    assert!(
        refused.to_string().contains("--override-holder"),
        "{refused}"
    );
    world.done(transfer(claim, pod("db-1"), true));
    assert_eq!(world.ledger.allocations_len(), 0);
    assert!(matches!(
        world.refused(Command::Bind(old)),
        Refusal::Tombstone { .. }
    ));
    let mut new = world.add("c2", "10.0.0.9");
    new.pod.name = name("db-1", PodName::new);
    new.claim = BindClaim::Existing(claim);
    assert_eq!(world.bind(new).claim, Some(claim));
    world.release(world.del("c2"));

    let key = ClaimIdentity::Key(name("vip", ClaimKey::new));
    world.done(transfer(claim, key, false));
    world.now_ms += 2_000;
    let mut any = world.add("c3", "10.0.0.9");
    any.claim = BindClaim::Key {
        key: name("vip", ClaimKey::new),
        policy: Policy::Never,
    };
    assert_eq!(world.bind(any).claim, Some(claim));
}

/// Promise: nobody gets a second claim, and a policy that could not fire for the new owner is refused.
#[test]
fn who_has_a_claim_gets_no_other() {
    let mut world = World::new();
    let claim = world.claim("10.0.0.9", Policy::Delete);
    let refused = world.refused(transfer(claim, pod("web-0"), false));
    assert!(
        matches!(refused, Refusal::AlreadyExists { .. }),
        "{refused}"
    );
    let key = ClaimIdentity::Key(name("vip", ClaimKey::new));
    let refused = world.refused(transfer(claim, key, false));
    assert!(
        refused.to_string().contains("shared by successive pods"),
        "{refused}"
    );
}
