use crate::apply::FOREIGN_MS;
use crate::apply::testing::*;
use crate::command::*;
use crate::id::*;
use crate::outcome::{Outcome, Refusal};
use crate::row::{AddressState, ClaimState, Policy};

/// Promise (A6): a DEL of an unknown sandbox succeeds, and a repeated one takes no revision.
#[test]
fn a_del_is_idempotent() {
    let mut world = World::new();
    assert!(!world.release(world.del("a")));
    assert!(world.ledger.tombstone(&key("a")).is_some());
    let revision = world.ledger.revision();
    assert!(!world.release(world.del("a")));
    assert_eq!(world.ledger.revision(), revision);
    world.now_ms += 1;
    world.bind(world.add("a", "10.0.0.5"));
    world.now_ms += 1;
    let del = world.del("a");
    assert!(world.release(del.clone()));
    world.now_ms += COOLING_MS;
    world.expire();
    world.bind(world.add("b", "10.0.0.5"));
    let revision = world.ledger.revision();
    assert!(!world.release(del), "the address has another holder by now");
    assert_eq!(world.ledger.revision(), revision);
}

/// Promise: a later DEL raises the tombstone, so that an ADD between the two comes too late as well.
#[test]
fn a_later_del_counts() {
    let mut world = World::new();
    world.release(world.del("a"));
    world.now_ms += 10;
    let between = world.add("a", "10.0.0.5");
    world.now_ms += 10;
    world.release(world.del("a"));
    let refusal = world.refused(Command::Bind(between));
    assert!(matches!(refusal, Refusal::Tombstone { .. }), "{refusal}");
}

/// Promise (A7): a DEL invoked before the ADD of the same boot frees nothing; one of another boot does.
#[test]
fn a_stale_del_frees_nothing() {
    let mut world = World::new();
    let early = world.del("a");
    world.now_ms += 10;
    world.bind(world.add("a", "10.0.0.5"));
    let revision = world.ledger.revision();
    assert!(!world.release(early.clone()));
    assert_eq!(world.ledger.revision(), revision);
    let mut rebooted = early;
    rebooted.boot = name("boot-2", BootId::new);
    assert!(world.release(rebooted));
}

/// Promise: whoever lists and then releases names the bind that it saw, and no later one is released.
#[test]
fn generations_are_named() {
    let mut world = World::new();
    let bound = world.bind(world.add("a", "10.0.0.5"));
    for proof in [Proof::Collect, Proof::Admin] {
        let release = |generation| {
            Command::Release(Release {
                proof,
                generation,
                ..world.del("a")
            })
        };
        let (none, stale) = (release(None), release(Some(Generation(1))));
        let refusal = world.refused(none);
        assert!(
            matches!(
                refusal,
                Refusal::Invalid {
                    field: "generation",
                    ..
                }
            ),
            "{refusal}"
        );
        let refusal = world.refused(stale);
        assert!(
            matches!(refusal, Refusal::StaleGeneration { bound: at, .. } if at == bound.generation)
        );
    }
    let generation = Some(bound.generation);
    let admin = Release {
        proof: Proof::Admin,
        generation,
        ..world.del("a")
    };
    assert!(world.release(admin));
    world.now_ms += 1;
    let mut retried = world.add("a", "10.0.0.6");
    retried.invoked_at_ms = bound.invoked_at_ms;
    let refusal = world.refused(Command::Bind(retried));
    assert!(
        matches!(refusal, Refusal::Tombstone { .. }),
        "its own ADD does not bring it back: {refusal}"
    );
}

/// Promise: a dynamic address cools as long as its vSwitch says; on an ENI it stays there.
#[test]
fn a_dynamic_address_cools() {
    let mut world = World::new();
    world.bind(world.add("a", "10.0.0.5"));
    let mut bind = world.add("b", "10.0.0.6");
    bind.eni = Some(name("eni-1", EniId::new));
    world.bind(bind);
    world.release(world.del("a"));
    world.release(world.del("b"));
    let until_ms = world.now_ms + COOLING_MS;
    let bare = AddressState::Cooling {
        until_ms,
        node: None,
        eni: None,
    };
    let (node, eni) = (Some(world.nodes[0]), Some(name("eni-1", EniId::new)));
    assert_eq!(world.state("10.0.0.5"), Some(bare));
    assert_eq!(
        world.state("10.0.0.6"),
        Some(AddressState::Cooling {
            until_ms,
            node,
            eni
        })
    );
}

/// Promise: a static address is held for its claim by every policy; `Ttl` starts to count, and `Delete` ends it only if
/// the pod is gone.
#[test]
fn policies() {
    for (policy, pod_gone, release_at, kept) in [
        (Policy::Never, true, None, true),
        (Policy::Ttl { ttl_ms: 500 }, true, Some(500), true),
        (Policy::Delete, false, None, true),
        (Policy::Delete, true, None, false),
    ] {
        let mut world = World::new();
        let id = world.claim("10.0.0.9", policy);
        world.bind(world.add_static("a", "10.0.0.9"));
        let now_ms = world.now_ms;
        world.release(Release {
            pod_gone,
            ..world.del("a")
        });
        let claim = world.ledger.claim(id);
        assert_eq!(claim.is_some(), kept, "{policy:?}");
        if let Some(claim) = claim {
            let expected = ClaimState::Held {
                since_ms: now_ms,
                settled_at_ms: now_ms + 2_000,
                release_at_ms: release_at.map(|after| now_ms + after),
            };
            assert_eq!(claim.state, expected, "{policy:?}");
        } else {
            assert!(matches!(
                world.state("10.0.0.9"),
                Some(AddressState::Cooling { .. })
            ));
        }
    }
}

/// Promise: a runtime's word settles late, a DEL as a GC: without an agent the link may still be there.
/// An administrator's word settles at once.
#[test]
fn a_runtimes_word_settles_late() {
    for (proof, settle_ms) in [
        (Proof::Del, 2_000),
        (Proof::Collect, 2_000),
        (Proof::Admin, 0),
        (Proof::NodeDead, 0),
    ] {
        let mut world = World::new();
        let id = world.claim("10.0.0.9", Policy::Never);
        let bound = world.bind(world.add_static("a", "10.0.0.9"));
        let (now_ms, generation) = (world.now_ms, Some(bound.generation));
        world.release(Release {
            proof,
            generation,
            ..world.del("a")
        });
        let claim = world.ledger.claim(id).expect("the claim");
        let at = matches!(claim.state, ClaimState::Held { settled_at_ms, .. } if settled_at_ms == now_ms + settle_ms);
        assert!(at, "{proof:?}");
    }
}

/// Promise (A7): a second ADD of a sandbox is answered with what the first made, and counts: a DEL that was invoked
/// between the two is of the incarnation before and frees nothing.
#[test]
fn a_del_between_two_adds_frees_nothing() {
    let mut world = World::new();
    let bind = world.add("a", "10.0.0.5");
    let first = world.bind(bind.clone());
    world.now_ms += 10;
    let between = world.del("a");
    world.now_ms += 10;
    let again = Bind {
        invoked_at_ms: world.now_ms,
        ..bind
    };
    match world.done(Command::Bind(again.clone())) {
        Outcome::Bound {
            allocation,
            created: false,
        } => assert_eq!(
            (allocation.generation, &allocation.addresses),
            (first.generation, &first.addresses)
        ),
        other => panic!("{other:?}"),
    }
    let revision = world.ledger.revision();
    world.done(Command::Bind(again));
    assert_eq!(world.ledger.revision(), revision, "the same call again");
    for proof in [Proof::Del, Proof::Collect] {
        let late = Release {
            proof,
            generation: (proof == Proof::Collect).then_some(first.generation),
            ..between.clone()
        };
        assert!(!world.release(late));
    }
    assert!(world.ledger.allocation(&key("a")).is_some());
    assert!(world.release(world.del("a")), "a later one does");
}

/// Promise (A7): a DEL that is said on another node frees nothing, though the runtime there uses the same container id:
/// its own ADD was refused. A DEL that names no node is the sandbox's, wherever it is.
#[test]
fn a_del_of_another_node_frees_nothing() {
    let mut world = World::new();
    let first = world.bind(world.add("a", "10.0.0.5"));
    let mut elsewhere = world.add("a", "10.0.0.6");
    (elsewhere.node, elsewhere.boot) = (world.nodes[1], name("boot-9", BootId::new));
    let refusal = world.refused(Command::Bind(elsewhere.clone()));
    assert!(
        matches!(refusal, Refusal::ParametersChanged { .. }),
        "{refusal}"
    );
    world.now_ms += 10;
    for proof in [Proof::Del, Proof::Collect] {
        let other = Release {
            node: elsewhere.node,
            boot: elsewhere.boot.clone(),
            proof,
            generation: (proof == Proof::Collect).then_some(first.generation),
            ..world.del("a")
        };
        assert!(!world.release(other));
    }
    assert!(world.ledger.allocation(&key("a")).is_some());
    let nowhere = Release {
        node: NodeId(0),
        ..world.del("a")
    };
    assert!(world.release(nowhere));
}

/// Promise: an address for which a host on the link answers is given to nobody for ten minutes, which is said with that host's name, and is
/// free again by itself then.
#[test]
fn what_somebody_else_answers_for_is_foreign() {
    let mut world = World::new();
    let session = world.open(world.nodes[0], "boot-1", Revision(0)).0;
    world.bind(world.add("a", "10.0.0.5"));
    assert!(world.release(answered(&world, "a", "10.0.0.5", session)));
    let state = world.state("10.0.0.5");
    assert!(
        matches!(state, Some(AddressState::Answered { .. })),
        "{state:?}"
    );
    let counts = world.ledger.counts(world.vswitch).expect("there");
    assert_eq!(
        counts.families().map(|(_, row)| row.foreign).sum::<u128>(),
        1
    );
    world.now_ms += FOREIGN_MS - 1;
    world.expire();
    let refusal = world.refused(Command::Bind(world.add("b", "10.0.0.5")));
    assert!(matches!(refusal, Refusal::Taken { .. }), "{refusal}");
    let claim = CreateClaim {
        name: claim_name("db-0"),
        vswitch: world.vswitch,
        addresses: vec![ip("10.0.0.5")],
        policy: Policy::Never,
        security_groups: Vec::new(),
    };
    let refusal = world.refused(Command::CreateClaim(claim)).to_string();
    assert!(refusal.contains("02:00:00:00:00:07"), "{refusal}");
    let mut without = World {
        ledger: world.ledger.clone(),
        groups: Vec::new(),
        ..world
    };
    let name = { without.ledger.vswitch(world.vswitch) }
        .expect("there")
        .name
        .clone();
    without.done(Command::DeleteVSwitch(DeleteVSwitch { name }));
    world.now_ms += 1;
    world.expire();
    world.bind(world.add("b", "10.0.0.5"));
}

/// Promise: a pod's first address is no claim yet when somebody else answers for it: the next one is its own.
#[test]
fn a_claim_begins_with_an_address_that_is_free() {
    let mut world = World::new();
    let session = world.open(world.nodes[0], "boot-1", Revision(0)).0;
    let first = |world: &World, container: &str, address: &str| {
        let mut bind = world.add(container, address);
        bind.claim = BindClaim::New {
            name: ClaimName::of_sandbox(&bind.key, &bind.pod, world.ledger.version()),
            policy: Policy::Never,
        };
        bind
    };
    world.bind(first(&world, "a", "10.0.0.5"));
    world.release(answered(&world, "a", "10.0.0.5", session));
    let state = world.state("10.0.0.5");
    assert!(
        matches!(state, Some(AddressState::Answered { .. })),
        "{state:?}"
    );
    world.now_ms += 1;
    world.bind(first(&world, "a", "10.0.0.6"));
    assert_eq!(world.ledger.claims().count(), 1);
}

/// Promise: a claim keeps its address, whoever answers for it; and nobody but the node's agent, in its current session, on a link without a
/// cloud, can make an address foreign: else it cools.
#[test]
fn what_does_not_become_foreign() {
    let mut world = World::new();
    let session = world.open(world.nodes[0], "boot-1", Revision(0)).0;
    world.claim("10.0.0.9", Policy::Never);
    world.bind(world.add_static("a", "10.0.0.9"));
    world.release(answered(&world, "a", "10.0.0.9", session));
    let state = world.state("10.0.0.9");
    assert!(
        matches!(state, Some(AddressState::Held { .. })),
        "{state:?}"
    );
    let mut on_an_eni = world.add("c", "10.0.0.6");
    on_an_eni.eni = Some(name("eni-1", EniId::new));
    world.bind(world.add("b", "10.0.0.5"));
    world.bind(on_an_eni);
    world.release(answered(&world, "b", "10.0.0.5", session - 1));
    world.release(answered(&world, "c", "10.0.0.6", session));
    for address in ["10.0.0.5", "10.0.0.6"] {
        let state = world.state(address);
        assert!(
            matches!(state, Some(AddressState::Cooling { .. })),
            "{address}: {state:?}"
        );
    }
}

/// What the agent of worker-1 says in this session: somebody else answers for the address.
fn answered(world: &World, container: &str, address: &str, session: u64) -> Release {
    Release {
        proof: Proof::Answered {
            session: SessionEpoch(session),
            address: ip(address),
            by: EthernetAddress([2, 0, 0, 0, 0, 7]),
        },
        ..world.del(container)
    }
}
