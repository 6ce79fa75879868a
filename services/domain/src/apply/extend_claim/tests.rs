use crate::apply::testing::*;
use crate::command::*;
use crate::id::ClaimId;
use crate::row::{ClaimState, Policy};

const TTL: Policy = Policy::Ttl { ttl_ms: 10_000 };

fn extend(claim: ClaimId, policy: Option<Policy>, for_ms: Option<u64>) -> Command {
    Command::ExtendClaim(ExtendClaim {
        claim,
        policy,
        for_ms,
    })
}

fn ends_at(world: &World, claim: ClaimId) -> Option<u64> {
    match world.ledger.claim(claim).expect("there").state {
        ClaimState::Held { release_at_ms, .. } => release_at_ms,
        ClaimState::Bound { .. } => panic!("it has a holder"),
    }
}

/// Promise: a claim that runs out lasts as much longer as was said, and never shorter; another policy counts from now.
#[test]
fn a_claim_lasts_longer() {
    let mut world = World::new();
    let claim = world.claim("10.0.0.9", TTL);
    world.done(extend(claim, None, Some(50_000)));
    assert_eq!(
        ends_at(&world, claim),
        None,
        "nobody has had it: it does not run out"
    );
    world.bind(world.add_static("c1", "10.0.0.9"));
    let refused = world.refused(extend(claim, None, Some(50_000)));
    assert!(refused.to_string().contains("its TTL starts"), "{refused}");
    world.release(world.del("c1"));
    assert_eq!(ends_at(&world, claim), Some(11_000));
    world.done(extend(claim, None, Some(60_000)));
    world.done(extend(claim, None, Some(5)));
    assert_eq!(ends_at(&world, claim), Some(61_000));
    world.done(extend(claim, Some(Policy::Never), None));
    assert_eq!(ends_at(&world, claim), None);
    let refused = world.refused(extend(claim, None, Some(5)));
    assert!(
        refused.to_string().contains("only a claim with a TTL"),
        "{refused}"
    );
    world.now_ms += 1_000;
    world.done(extend(claim, Some(TTL), None));
    assert_eq!(ends_at(&world, claim), Some(12_000));
}
