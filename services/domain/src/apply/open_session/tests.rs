use crate::apply::testing::*;
use crate::command::*;
use crate::id::*;
use crate::invariant;
use crate::ledger::Ledger;
use crate::outcome::{Outcome, Refusal};
use crate::row::{AddressState, ClaimState, Policy, Session};

/// Returns a world whose vSwitch has the fencing mode `lease` if `lease` is true,
/// and `manual` otherwise.
fn world(lease: bool) -> World {
    let mut world = World::new();
    set_lease(&mut world, lease);
    world
}

fn set_lease(world: &mut World, lease: bool) {
    let row = world.ledger.vswitch(world.vswitch).expect("there").clone();
    world.done(Command::SetVSwitch(SetVSwitch {
        name: row.name.clone(),
        ipv4: row.ipv4,
        ipv6: row.ipv6,
        exclusions: Vec::new(),
        cooling_ms: row.cooling_ms,
        lease,
        overlay_fencing: false,
        outside: None,
    }));
}

fn session(world: &World, node: usize) -> Session {
    let row = world.ledger.last_session(world.nodes[node]);
    (**row.expect("it has one")).clone()
}

fn expire(world: &mut World, epoch: SessionEpoch) {
    let node = world.nodes[0];
    world.done(Command::ExpireSession(ExpireSession { node, epoch }));
}

/// The claim of web-0 with its pod on worker-1, which its agent has fenced.
fn fenced(lease: bool) -> (World, SessionEpoch) {
    let mut world = world(lease);
    world.claim("10.0.0.9", Policy::Never);
    let epoch = world.open(world.nodes[0], "boot-1", Revision(0));
    let mut bind = world.add_static("a", "10.0.0.9");
    bind.session = Some(epoch);
    world.bind(bind);
    let told = world.ledger.revision();
    assert_eq!(world.open(world.nodes[0], "boot-1", told), epoch);
    (world, epoch)
}

/// The pod that took the other one's place, on worker-2.
fn successor(world: &World) -> Bind {
    let mut bind = world.add_static("b", "10.0.0.9");
    bind.node = world.nodes[1];
    bind.pod.uid = name("uid-new", PodUid::new);
    bind
}

/// Promise: a restarted agent goes on with its session, and a late message of it changes nothing; one that expired is replaced.
#[test]
fn a_session_goes_on() {
    let mut world = world(false);
    let node = world.nodes[0];
    let first = world.open(node, "boot-1", Revision(0));
    let revision = world.ledger.revision();
    assert_eq!(world.open(node, "boot-1", Revision(0)), first);
    assert_eq!(world.ledger.revision(), revision);
    expire(&mut world, first);
    let second = world.open(node, "boot-1", Revision(0));
    assert!(second > first);
    expire(&mut world, first);
    assert!(
        world.ledger.open_session(node).is_some(),
        "it was the first that expired"
    );
}

/// Promise (proof f): a new boot ends everything of the older one in one command: what is dynamic cools, what is static can have
/// a new holder at once. What comes of the older boot afterwards changes nothing.
#[test]
fn a_new_boot_ends_the_older_one() {
    let mut world = world(false);
    world.claim("10.0.0.9", Policy::Never);
    world.bind(world.add_static("a", "10.0.0.9"));
    world.bind(world.add("c", "10.0.0.5"));
    let late = (world.add("d", "10.0.0.6"), world.del("e"));
    let node = world.nodes[0];
    world.open(node, "boot-2", Revision(0));
    assert_eq!(world.ledger.allocations_len(), 0);
    assert!(matches!(
        world.state("10.0.0.5"),
        Some(AddressState::Cooling { .. })
    ));
    assert_eq!(
        session(&world, 0).ended_boots,
        [name("boot-1", BootId::new)]
    );

    world.now_ms += 1;
    let mut living = world.add("e", "10.0.0.7");
    living.boot = name("boot-2", BootId::new);
    world.bind(living);
    let revision = world.ledger.revision();
    let refusal = world.refused(Command::Bind(late.0));
    assert!(matches!(refusal, Refusal::SessionOver { .. }), "{refusal}");
    assert!(!world.release(late.1), "the same container id lives again");
    assert!(!world.release(world.del("unknown")));
    let back = OpenSession {
        node,
        boot: name("boot-1", BootId::new),
        after: None,
        fences: true,
        fenced: Revision(0),
        long_lease: false,
    };
    let refusal = world.refused(Command::OpenSession(back));
    assert!(refusal.to_string().contains("boot-2"), "{refusal}");
    assert_eq!(world.ledger.revision(), revision);

    let next = successor(&world);
    world.bind(next);
}

/// Promise (A10): with fencing `lease` the end of a session lets a static address go over, and nothing else; the old holder stays
/// until somebody asks, so that a node that comes back has its pods.
#[test]
fn an_expired_session_hands_over() {
    let (mut world, epoch) = fenced(true);
    world.bind(world.add("c", "10.0.0.5"));
    let next = successor(&world);
    let refusal = world.refused(Command::Bind(next.clone()));
    assert!(
        matches!(refusal, Refusal::HeldByLiveHolder { .. }),
        "{refusal}"
    );
    expire(&mut world, epoch);
    assert_eq!(world.ledger.allocations_len(), 2, "an expiry frees nothing");
    let before = world.ledger.clone();
    world.bind(next);
    let group = world.groups.last().expect("the bind").clone();
    invariant::handover_has_proof(&before, &group).expect("proven");
    invariant::steps_allowed(&group).expect("allowed");
    assert!(world.ledger.allocation(&key("a")).is_none());
    assert!(
        world.ledger.allocation(&key("c")).is_some(),
        "dynamic ones stay"
    );

    let mut again = world.add_static("a", "10.0.0.9");
    again.invoked_at_ms = 0;
    again.session = Some(world.open(world.nodes[0], "boot-1", Revision(0)));
    let refusal = world.refused(Command::Bind(again));
    assert!(matches!(refusal, Refusal::Tombstone { .. }), "{refusal}");
}

/// Promise (A10): the end of a session proves nothing where the fencing is `manual`, where it changed after the agent was told, where the
/// agent cannot fence, and of what was bound before the agent came and it has not fenced.
#[test]
fn an_expired_session_may_prove_nothing() {
    let (mut manual, epoch) = fenced(false);
    expire(&mut manual, epoch);
    let (mut changed, epoch) = fenced(false);
    set_lease(&mut changed, true);
    let row = session(&changed, 0);
    assert!(
        changed.ledger.has_outdated_fences(&row),
        "its agent has to hear of it"
    );
    expire(&mut changed, epoch);

    let mut unable = world(true);
    unable.claim("10.0.0.9", Policy::Never);
    let node = unable.nodes[0];
    unable.done(Command::OpenSession(OpenSession {
        node,
        boot: name("boot-1", BootId::new),
        after: None,
        fences: false,
        fenced: Revision(0),
        long_lease: false,
    }));
    let epoch = session(&unable, 0).epoch;
    let mut bind = unable.add_static("a", "10.0.0.9");
    bind.session = Some(epoch);
    unable.bind(bind);
    expire(&mut unable, epoch);

    let mut earlier = world(true);
    earlier.claim("10.0.0.9", Policy::Never);
    earlier.bind(earlier.add_static("a", "10.0.0.9"));
    let epoch = earlier.open(earlier.nodes[0], "boot-1", Revision(0));
    expire(&mut earlier, epoch);

    for (what, world) in [
        ("manual", manual),
        ("changed", changed),
        ("unable", unable),
        ("earlier", earlier),
    ] {
        let mut world = world;
        let next = successor(&world);
        let refusal = world.refused(Command::Bind(next));
        assert!(
            matches!(refusal, Refusal::HeldByLiveHolder { .. }),
            "{what}: {refusal}"
        );
    }
}

/// Promise: what is bound through an agent that fences needs no further word of it.
#[test]
fn what_an_agent_binds_is_fenced() {
    let mut world = world(true);
    world.claim("10.0.0.9", Policy::Never);
    let epoch = world.open(world.nodes[0], "boot-1", Revision(0));
    let mut bind = world.add_static("a", "10.0.0.9");
    bind.session = Some(epoch);
    world.bind(bind);
    expire(&mut world, epoch);
    let next = successor(&world);
    world.bind(next);
}

/// Promise: what was fenced once stays so through the sessions of a boot; between two of them nothing static is bound behind the agent's
/// back.
#[test]
fn a_fence_outlives_a_session() {
    let (mut world, epoch) = fenced(true);
    expire(&mut world, epoch);
    world.release(world.del("a"));
    world.now_ms += 2_000;
    let behind = world.add_static("d", "10.0.0.9");
    let refusal = world.refused(Command::Bind(behind.clone()));
    assert!(refusal.to_string().contains("session_epoch"), "{refusal}");
    let second = world.open(world.nodes[0], "boot-1", Revision(0));
    world.bind(Bind {
        session: Some(second),
        ..behind
    });
    expire(&mut world, second);
    let third = world.open(world.nodes[0], "boot-1", Revision(0));
    expire(&mut world, third);
    let next = successor(&world);
    world.bind(next);
}

/// Promise (A2): a pod that starts after a reboot, before its node's agent does, gets no static address while the session of the last boot
/// is open; of one that it gets later that session's end proves nothing.
#[test]
fn a_later_boot_is_not_fenced() {
    let mut world = world(true);
    world.claim("10.0.0.9", Policy::Never);
    let epoch = world.open(world.nodes[0], "boot-1", Revision(0));
    let mut rebooted = world.add_static("a", "10.0.0.9");
    rebooted.boot = name("boot-2", BootId::new);
    let refusal = world.refused(Command::Bind(rebooted.clone()));
    assert!(refusal.to_string().contains("session_epoch"), "{refusal}");
    expire(&mut world, epoch);
    world.bind(rebooted);
    let next = successor(&world);
    let refusal = world.refused(Command::Bind(next));
    assert!(
        matches!(refusal, Refusal::HeldByLiveHolder { .. }),
        "{refusal}"
    );
}

/// Promise: where sessions fence, a shim does not get a static address behind its agent's back, and an agent of an older session
/// gets nothing.
#[test]
fn who_may_ask() {
    let (mut world, epoch) = fenced(true);
    let mut bind = world.add_static("a2", "10.0.0.9");
    bind.pod.uid = name("uid-a", PodUid::new);
    let refusal = world.refused(Command::Bind(bind.clone()));
    assert!(refusal.to_string().contains("session_epoch"), "{refusal}");
    bind.session = Some(SessionEpoch(epoch.0 - 1));
    let refusal = world.refused(Command::Bind(bind.clone()));
    assert!(matches!(refusal, Refusal::SessionOver { .. }), "{refusal}");
    bind.session = Some(epoch);
    world.bind(bind);
    world.bind(world.add("c", "10.0.0.5"));
}

/// Promise (proofs a and e): what an agent has seen gone need not settle; of an older session it is worth a shim's DEL. A dynamic
/// address is freed without a DEL by two witnesses only, and a static one by the agent's word in its current session.
#[test]
fn what_an_agent_has_seen() {
    let settled = |world: &World| match &world.ledger.claims().next().expect("there").state {
        ClaimState::Held { settled_at_ms, .. } => settled_at_ms - world.now_ms,
        ClaimState::Bound { .. } => panic!("it is bound"),
    };
    let (world, epoch) = fenced(true);
    let stale = SessionEpoch(epoch.0 - 1);
    for (session, settles_ms) in [(epoch, 0), (stale, crate::apply::SETTLE_MS)] {
        let mut world = World {
            ledger: world.ledger.clone(),
            groups: Vec::new(),
            ..world
        };
        let proof = Proof::LinkGone { session };
        assert!(world.release(Release {
            proof,
            ..world.del("a")
        }));
        assert_eq!(settled(&world), settles_ms);
    }

    let mut world = world;
    let generation =
        |world: &World, of: &str| world.ledger.allocation(&key(of)).map(|row| row.generation);
    let absent = |world: &World, of: &str, session, pod_gone| Release {
        proof: Proof::Absent { session },
        generation: generation(world, of),
        pod_gone,
        ..world.del(of)
    };
    world.bind(world.add("c", "10.0.0.5"));
    let void = absent(&world, "a", stale, false);
    let refusal = world.refused(Command::Release(void));
    assert!(matches!(refusal, Refusal::SessionOver { .. }), "{refusal}");
    let alone = absent(&world, "c", epoch, false);
    let refusal = world.refused(Command::Release(alone));
    assert!(refusal.to_string().contains("pod_gone"), "{refusal}");
    let other = Release {
        generation: Some(Generation(1)),
        ..absent(&world, "c", epoch, true)
    };
    let refusal = world.refused(Command::Release(other));
    assert!(
        matches!(refusal, Refusal::StaleGeneration { .. }),
        "{refusal}"
    );
    assert!(world.release(absent(&world, "c", epoch, true)));
    assert!(world.release(absent(&world, "a", epoch, false)));
    assert_eq!(settled(&world), 0);
}

/// Promise (A2): an opening that was under way through a reboot ends nothing of what lives, though nobody had ever heard of its boot.
#[test]
fn a_late_opening_ends_nothing() {
    let mut world = world(false);
    let node = world.nodes[0];
    let late = OpenSession {
        node,
        boot: name("boot-1", BootId::new),
        after: None,
        fences: false,
        fenced: Revision(0),
        long_lease: false,
    };
    world.open(node, "boot-2", Revision(0));
    let mut living = world.add("a", "10.0.0.5");
    living.boot = name("boot-2", BootId::new);
    world.bind(living);
    let refusal = world.refused(Command::OpenSession(late));
    assert!(
        refusal
            .to_string()
            .contains("(boot-2) while this request was pending"),
        "{refusal}"
    );
    world.open(node, "boot-3", Revision(0));
    assert_eq!(
        world.ledger.allocations_len(),
        0,
        "the control: a later one does"
    );
}

/// Promise: sessions of before a restore speak for nobody, and none is opened before every node has said what lives there.
#[test]
fn a_restore_ends_sessions() {
    let (mut world, _) = fenced(true);
    let node = world.nodes[0];
    world.done(Command::Recover(Recover {
        cluster: name("other", ClusterId::new),
        kind: crate::row::RecoveryKind::Restored,
        revision_jump: crate::apply::JUMP_MIN,
        unknown_nodes: false,
    }));
    assert!(world.ledger.open_session(node).is_none());
    let open = OpenSession {
        node,
        boot: name("boot-1", BootId::new),
        after: None,
        fences: true,
        fenced: Revision(0),
        long_lease: false,
    };
    let refusal = world.refused(Command::OpenSession(open));
    assert!(matches!(refusal, Refusal::Recovering { .. }), "{refusal}");
}

/// Promise: sessions and fencing are in a snapshot, and go with their node.
#[test]
fn kept_and_forgotten() {
    let (mut world, _) = fenced(true);
    let restored = Ledger::from_records(world.ledger.records()).expect("its own records");
    assert_eq!(restored.digest(), world.ledger.digest());
    assert_eq!(
        restored.last_session(world.nodes[0]),
        world.ledger.last_session(world.nodes[0])
    );
    let remove = RemoveNode {
        node: world.nodes[0],
        confirmed_dead: true,
    };
    assert_eq!(world.done(Command::RemoveNode(remove)), Outcome::Done);
    assert!(world.ledger.last_session(world.nodes[0]).is_none());
}

fn ask_long_lease(world: &World) -> Command {
    Command::OpenSession(OpenSession {
        node: world.nodes[0],
        boot: name("boot-1", BootId::new),
        after: None,
        fences: true,
        fenced: Revision(0),
        long_lease: true,
    })
}

/// Promise: a long lease ends only when a later agent has fenced a later list.
#[test]
fn a_long_lease_lasts_until_the_next_agent_fences() {
    let (mut world, _) = fenced(true);
    let node = world.nodes[0];
    let earlier = world.ledger.revision();
    world.done(ask_long_lease(&world));
    for said in [Revision(0), earlier] {
        world.open(node, "boot-1", said);
        assert!(session(&world, 0).long_lease.is_some());
    }
    world.open(node, "boot-1", world.ledger.revision());
    assert_eq!(session(&world, 0).long_lease, None);
}

/// Promise: a refused boot gets no session, also after the node's own reboot. Another boot does (control).
#[test]
fn a_refused_boot_stays_refused() {
    let (mut world, _) = fenced(false);
    let node = world.nodes[0];
    let boot = name("clone", BootId::new);
    world.done(Command::RefuseBoot(RefuseBoot {
        node,
        boot: boot.clone(),
    }));
    let epoch = world.open(node, "boot-2", Revision(0));
    expire(&mut world, epoch);
    let refusal = world.refused(Command::OpenSession(OpenSession {
        node,
        boot,
        after: Some(epoch),
        fences: false,
        fenced: Revision(0),
        long_lease: false,
    }));
    assert!(refusal.to_string().contains("another machine"), "{refusal}");
}
