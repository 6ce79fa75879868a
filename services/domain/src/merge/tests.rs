//! Tests in which a ledger is reverted, and then merges the operator's copy of the lost changes.

use super::*;
use crate::address::AddressRange;
use crate::apply::JUMP_MIN;
use crate::apply::testing::*;
use crate::command::*;
use crate::id::*;
use crate::row::{AddressState, Quota, RecoveryKind, UNKNOWN_NODES};
use crate::version::{V12, V13};

/// Returns the world at the time of the disk's snapshot.
fn snapshot() -> World {
    let mut world = World::new();
    world.raise(V13);
    world
}

/// Returns a world that continues from `world` after `pause_ms`.
fn branch(world: &World, pause_ms: u64) -> World {
    World {
        ledger: world.ledger.clone(),
        now_ms: world.now_ms + pause_ms,
        groups: world.groups.clone(),
        ..*world
    }
}

/// Returns the branch that will be lost, and the later one on which the reverted ledger runs.
fn branches(world: &World) -> [World; 2] {
    [1_000, 10_000].map(|pause_ms| branch(world, pause_ms))
}

fn create(world: &mut World, pod: &str, address: &str) -> ClaimId {
    let vswitch = world.ledger.vswitch_containing(ip(address));
    world.done(Command::CreateClaim(CreateClaim {
        name: claim_name(pod),
        vswitch: vswitch.expect("a vSwitch").id,
        addresses: vec![ip(address)],
        policy: Policy::Never,
        security_groups: Vec::new(),
    }));
    world.ledger.claim_with(ip(address)).expect("created").id
}

fn delete(world: &mut World, claim: ClaimId) {
    world.done(Command::DeleteClaim(DeleteClaim {
        claim,
        override_holder: false,
        policy_fired: false,
    }));
}

fn set_quota(world: &mut World, namespace: &str, addresses: Option<u32>) {
    world.done(Command::SetQuota(Quota {
        cluster: name("default", ClusterName::new),
        namespace: name(namespace, Namespace::new),
        addresses,
        static_addresses: None,
    }));
}

fn revoke(world: &mut World) {
    world.done(Command::SetRevoked(SetRevoked {
        identity: name("admin/eve", Principal::new),
        serial: name("", SerialNumber::new),
        revoked: true,
    }));
}

fn offer(lost: &World) -> Offer {
    Offer {
        cluster: name("default", ClusterName::new),
        copy: Some(Ledger::from_copy(lost.ledger.copy()).expect("a copy")),
        is_dismissed: false,
        shown: Vec::new(),
    }
}

fn begin_recovery(world: &mut World) {
    world.done(Command::Recover(Recover {
        cluster: world.ledger.cluster().clone(),
        kind: RecoveryKind::RolledBack,
        revision_jump: JUMP_MIN,
        unknown_nodes: true,
    }));
}

/// Merges the offer, and checks each step and the history.
fn merge(world: &mut World, offer: &Offer) {
    begin_recovery(world);
    let before = world.ledger.clone();
    let first = world.groups.len();
    let mut fork = Fork::new(offer, &world.ledger);
    let mut newest_first = world.groups.iter().rev();
    assert!(newest_first.any(|group| fork.visit(group).is_break()));
    for stage in Stage::ALL {
        for step in offer.plan(stage, &world.ledger, &fork, true) {
            world.done(Command::MergeCopy(step));
        }
    }
    world.done(Command::MergeCopy(MergeCopy::Finish {
        cluster: offer.cluster.clone(),
        copied: offer.copy.as_ref().map(Ledger::revision),
    }));
    let groups = &world.groups[first..];
    assert_eq!(invariant::replays(&before, groups, &world.ledger), Ok(()));
    for group in groups {
        assert_eq!(invariant::steps_allowed(group), Ok(()));
        assert_eq!(invariant::cooling_period_respected(group), Ok(()));
    }
}

/// Reports these pods for the first node, and ends the recovery.
fn close(world: &mut World, live: Vec<Live>) {
    let mut live = Some(live);
    let nodes = Vec::from_iter(world.ledger.nodes().map(|node| node.id));
    for node in nodes.into_iter().chain([UNKNOWN_NODES]) {
        let word = live.as_ref().map_or(Word::Admin, |_| Word::Report);
        let live = live.take().unwrap_or_default();
        world.done(Command::ConfirmNode(ConfirmNode { node, word, live }));
    }
    assert!(!world.ledger.is_recovering());
}

fn claims(world: &World) -> Vec<String> {
    let rows = world.ledger.claims();
    let mut all =
        Vec::from_iter(rows.map(|row| format!("{} {}", row.name.identity, row.addresses[0])));
    all.sort();
    all
}

/// Promise: a merge restores every creation, change and deletion that the ledger lost, and a second
/// merge changes nothing. Control: a recovery without the copy lacks those changes.
#[test]
fn the_lost_time_comes_back() {
    let mut base = snapshot();
    let deleted = create(&mut base, "deleted", "10.0.0.5");
    set_quota(&mut base, "deleted", Some(1));
    base.vswitch(create_vswitch("deleted", subnet("10.0.2.0/24", None), None));
    base.lend(&["10.0.0.6", "10.0.0.99"]);
    base.bind(base.add("ended", "10.0.0.7"));
    let [mut lost, mut reverted] = branches(&base);
    delete(&mut lost, deleted);
    set_quota(&mut lost, "deleted", None);
    set_quota(&mut lost, "new", Some(7));
    revoke(&mut lost);
    lost.done(Command::DeleteVSwitch(DeleteVSwitch {
        name: name("deleted", VSwitchName::new),
    }));
    lost.vswitch(create_vswitch("new", subnet("10.0.2.0/23", None), None));
    lost.node(register_node("worker-3", "i-3"));
    // Drop the lost ledger's pods and warm addresses, so that it can use their addresses
    // for other purposes.
    lost.ledger = Ledger::from_copy(lost.ledger.copy()).expect("a copy");
    let first = ip("10.0.0.99");
    lost.done(Command::SetVSwitch(SetVSwitch {
        exclusions: vec![AddressRange { first, last: first }],
        ..set_vswitch(None)
    }));
    let kept = create(&mut lost, "on-warm", "10.0.0.6");
    create(&mut lost, "on-ended", "10.0.0.7");
    create(&mut lost, "on-new", "10.0.3.8");

    let mut control = branch(&reverted, 0);
    begin_recovery(&mut control);
    assert_eq!(claims(&control), ["deleted 10.0.0.5"]);

    merge(&mut reverted, &offer(&lost));
    let ledger = reverted.ledger.clone();
    assert_eq!(claims(&reverted), claims(&lost));
    assert!(ledger.claim(kept).is_some(), "its IPClaim keeps its name");
    assert!(ledger.quotas().eq(lost.ledger.quotas()));
    let former = ledger.earmark(ip("10.0.0.5")).expect("an earmark");
    assert!(former.is_for(&claim_name("deleted")));
    assert_eq!(ledger.identities(), lost.ledger.identities());
    assert!(ledger.vswitch(base.vswitch).expect("kept").excludes(first));
    assert_eq!(ledger.vswitches().count(), 2);
    assert_eq!(ledger.recovery().expect("open").waiting.len(), 4);
    assert_eq!((ledger.allocations_len(), ledger.strays().count()), (0, 0));
    assert_eq!(ledger.last_loss(), None);
    merge(&mut reverted, &offer(&lost));
    assert_eq!(reverted.ledger.revision(), ledger.revision());
}

/// Promise: the changes that a reverted ledger made before the merge are kept, even if the
/// ledger has passed the copy's revision and reused its IDs. Only a claim that replaced a lost
/// one is deleted.
#[test]
fn the_later_branch_stays() {
    let mut base = snapshot();
    set_quota(&mut base, "both", Some(1));
    let [mut lost, mut reverted] = branches(&base);
    create(&mut lost, "db-0", "10.0.0.5");
    create(&mut lost, "db-1", "10.0.0.6");
    set_quota(&mut lost, "both", Some(2));
    create(&mut reverted, "later", "10.0.0.20");
    create(&mut reverted, "db-1", "10.0.0.21");
    set_quota(&mut reverted, "both", Some(3));
    set_quota(&mut reverted, "later", Some(4));
    assert!(reverted.ledger.revision() > lost.ledger.revision());
    merge(&mut reverted, &offer(&lost));
    assert_eq!(
        claims(&reverted),
        ["db-0 10.0.0.5", "db-1 10.0.0.6", "later 10.0.0.20"]
    );
    let limits = reverted.ledger.quotas().map(|row| row.addresses);
    assert_eq!(Vec::from_iter(limits), [Some(3), Some(4)]);
}

/// Promise (A1): a pod that got a lost claim's address keeps it while it runs, and the claim gets
/// it afterwards.
#[test]
fn a_claim_waits_for_a_running_pod() {
    let [mut lost, mut reverted] = branches(&snapshot());
    create(&mut lost, "web-0", "10.0.0.5");
    set_quota(&mut reverted, "first", Some(1));
    let pod = reverted.bind(reverted.add("c1", "10.0.0.5"));
    merge(&mut reverted, &offer(&lost));
    close(&mut reverted, vec![Live::from(&*pod)]);
    let holder = reverted.ledger.stray_holder(ip("10.0.0.5"));
    assert_eq!(holder.expect("it keeps its routes").key, pod.key);
    reverted.now_ms += 5_000;
    reverted.refused(Command::Bind(reverted.add_static("c2", "10.0.0.5")));
    reverted.release(reverted.del("c1"));
    reverted.now_ms += 5_000;
    reverted.bind(reverted.add_static("c3", "10.0.0.5"));
}

/// Promise: if a lost claim was created for a running pod, the merge binds the claim to
/// that pod again.
#[test]
fn a_claim_finds_its_own_pod() {
    let mut base = snapshot();
    let pod = base.bind(base.add("c1", "10.0.0.5"));
    let [mut lost, mut reverted] = branches(&base);
    let claim = create(&mut lost, "pod-c1", "10.0.0.5");
    merge(&mut reverted, &offer(&lost));
    let holder = reverted.ledger.allocation(&pod.key);
    assert_eq!(holder.expect("it stays").claim, Some(claim));
}

/// Promise: a generated IPClaim brings back a claim that is newer than the copy, also without a
/// copy. Control: it does not bring back a claim that the copy shows as deleted.
#[test]
fn generated_objects_bring_claims_back() {
    let base = snapshot();
    let [mut lost, reverted] = branches(&base);
    let deleted = create(&mut lost, "deleted", "10.0.0.5");
    delete(&mut lost, deleted);
    let mut offer = offer(&lost);
    let newest = create(&mut lost, "newest", "10.0.0.6");
    let shown = |id, pod, address| ShownClaim {
        id,
        name: claim_name(pod),
        addresses: vec![ip(address)],
        created_wall_ms: lost.now_ms,
    };
    offer.shown = vec![
        shown(deleted, "deleted", "10.0.0.5"),
        shown(newest, "newest", "10.0.0.6"),
    ];
    let without_copy = Offer {
        copy: None,
        shown: offer.shown[1..].to_vec(),
        ..offer.clone()
    };
    for offer in [offer, without_copy] {
        let mut world = branch(&reverted, 0);
        merge(&mut world, &offer);
        assert_eq!(claims(&world), ["newest 10.0.0.6"]);
        let state = world.state("10.0.0.6");
        assert!(matches!(state, Some(AddressState::Held { claim, .. }) if claim == newest));
    }
}

/// Promise: an administrator who has chosen an older state gets it, but no revocation is undone.
#[test]
fn a_dismissed_copy_gives_only_revocations() {
    let [mut lost, mut restored] = branches(&snapshot());
    create(&mut lost, "db-0", "10.0.0.5");
    revoke(&mut lost);
    let dismissed = Offer {
        is_dismissed: true,
        ..offer(&lost)
    };
    merge(&mut restored, &dismissed);
    assert_eq!(claims(&restored), [""; 0]);
    assert_eq!(restored.ledger.identities(), lost.ledger.identities());
}

/// Promise: a merge needs cluster version 13 and an open recovery.
#[test]
fn a_merge_needs_a_recovery() {
    let finish = Command::MergeCopy(MergeCopy::Finish {
        cluster: name("default", ClusterName::new),
        copied: None,
    });
    assert!(finish.min_version() > V12);
    let mut world = snapshot();
    world.refused(finish.clone());
    begin_recovery(&mut world);
    world.done(finish);
}
