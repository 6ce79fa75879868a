use crate::Ledger;
use crate::apply::testing::*;
use crate::command::*;
use crate::id::*;
use crate::lending::{self, Pods};
use crate::outcome::Refusal;
use crate::row::{Policy, Quota};

/// Of the namespace that the samples' pods are in.
fn quota(addresses: Option<u32>, static_addresses: Option<u32>) -> Command {
    Command::SetQuota(Quota {
        cluster: key("any").cluster,
        namespace: name("default", Namespace::new),
        addresses,
        static_addresses,
    })
}

fn limit(namespaces: &[&str]) -> Command {
    let namespaces = namespaces.iter().map(|text| name(text, Namespace::new));
    Command::NoteVSwitch(NoteVSwitch {
        name: name("vsw-a", VSwitchName::new),
        note: Note::Namespaces(namespaces.collect()),
    })
}

fn claim(world: &World, pod: &str, address: &str) -> Command {
    Command::CreateClaim(CreateClaim {
        name: claim_name(pod),
        vswitch: world.vswitch,
        addresses: vec![ip(address)],
        policy: Policy::Never,
        security_groups: Vec::new(),
    })
}

fn lent(world: &World, session: SessionEpoch, given_wall_ms: Option<u64>) -> Command {
    let mut bind = world.add("lent", "10.0.0.50");
    bind.session = Some(session);
    Command::BindLent(BindLent {
        bind,
        given_wall_ms,
    })
}

fn used(ledger: &Ledger) -> (u32, u32) {
    let usage = ledger.quota(&key("any").cluster, &name("default", Namespace::new));
    let usage = usage.expect("a quota");
    (usage.addresses, usage.static_addresses)
}

/// Promise: no way to an address gets around a full quota; another namespace is served, and so is this one after a DEL.
#[test]
fn nothing_gets_around_a_quota() {
    let mut world = World::new();
    let session = world.lend(&["10.0.0.50"]);
    world.bind(world.add("c1", "10.0.0.10"));
    world.done(quota(Some(2), None));
    world.claim("10.0.0.11", Policy::Never);
    let mut makes_claim = world.add("c2", "10.0.0.12");
    makes_claim.claim = BindClaim::New {
        name: claim_name("pod-c2"),
        policy: Policy::Never,
    };
    for command in [
        Command::Bind(world.add("c2", "10.0.0.12")),
        Command::Bind(makes_claim),
        claim(&world, "db-0", "10.0.0.12"),
        lent(&world, session, None),
    ] {
        let refusal = world.refused(command).to_string();
        assert!(
            refusal.contains("quota of namespace default allows 2 addresses"),
            "{refusal}"
        );
    }
    let mut other = world.add("c3", "10.0.0.13");
    other.pod.namespace = name("other", Namespace::new);
    world.bind(other);
    assert!(world.release(world.del("c1")));
    world.bind(world.add("c2", "10.0.0.12"));
}

/// Promise: a namespace above its quota keeps what it has: its claims are bound, and its sandboxes replaced.
#[test]
fn a_low_quota_takes_nothing_away() {
    let mut world = World::new();
    let first = world.bind(world.add("c1", "10.0.0.10"));
    world.claim("10.0.0.11", Policy::Never);
    world.done(quota(Some(0), Some(0)));
    world.bind(world.add_static("c2", "10.0.0.11"));
    let mut newer = world.add("c3", "10.0.0.12");
    newer.pod = first.pod.clone();
    world.bind(newer);
    assert_eq!(used(&world.ledger), (2, 1));
    let restored = Ledger::from_records(world.ledger.records()).expect("whole");
    assert_eq!(used(&restored), (2, 1));
    assert!(restored.quotas().eq(world.ledger.quotas()));
}

/// Promise: a quota of static addresses counts claims, also one on a running pod's address, and leaves dynamic ones alone.
#[test]
fn claims_have_a_limit_of_their_own() {
    let mut world = World::new();
    world.done(quota(None, Some(1)));
    world.claim("10.0.0.11", Policy::Never);
    world.bind(world.add("c1", "10.0.0.10"));
    let refusal = world.refused(claim(&world, "pod-c1", "10.0.0.10"));
    assert!(
        refusal.to_string().contains("1 static addresses"),
        "{refusal}"
    );
    world.done(quota(Some(2), Some(2)));
    world.done(claim(&world, "pod-c1", "10.0.0.10"));
    assert_eq!(used(&world.ledger), (2, 2));
    world.done(quota(None, None));

    assert_eq!(world.ledger.quotas().count(), 0);
}

/// Promise: a limited vSwitch gives other namespaces nothing, not even by an older claim; their running pods go on.
#[test]
fn a_limited_vswitch_serves_only_its_namespaces() {
    let mut world = World::new();
    let session = world.lend(&["10.0.0.50"]);
    world.bind(world.add("c1", "10.0.0.10"));
    world.claim("10.0.0.11", Policy::Never);
    world.done(limit(&["shop", "bank"]));
    for command in [
        Command::Bind(world.add("c2", "10.0.0.12")),
        Command::Bind(world.add_static("c2", "10.0.0.11")),
        claim(&world, "db-0", "10.0.0.12"),
        lent(&world, session, None),
    ] {
        let refusal = world.refused(command);
        assert!(
            matches!(refusal, Refusal::NamespaceNotAllowed { .. }),
            "{refusal}"
        );
    }
    world.now_ms += 1;
    world.done(Command::Bind(world.add("c1", "10.0.0.10")));
    let mut allowed = world.add("c3", "10.0.0.13");
    allowed.pod.namespace = name("shop", Namespace::new);
    world.bind(allowed);
    world.done(limit(&[]));
    world.bind(world.add("c2", "10.0.0.12"));
}

/// Promise: an agent is told to serve no limited namespace or vSwitch by itself; what it gave before it knew is recorded.
#[test]
fn agents_leave_limits_to_the_leader() {
    let mut world = World::new();
    world.warm_target(1);
    let session = world.lend(&["10.0.0.50"]);
    let reserved =
        |world: &World| lending::pods_needing_leader(&world.ledger, &[world.vswitch].into());
    let is_wanted =
        |world: &World| lending::lent_sets_of_node(&world.ledger, world.nodes[0])[0].is_wanted_back;
    assert_eq!(reserved(&world), lending::PodsNeedingLeader::default());
    assert!(!is_wanted(&world));
    world.done(quota(Some(0), None));
    assert!(reserved(&world).namespaces.values().eq([&Pods::All]));
    world.done(limit(&["shop"]));
    assert!(reserved(&world).everywhere && is_wanted(&world));
    world.done(lent(&world, session, Some(1)));
    assert_eq!(used(&world.ledger), (1, 0));
}
