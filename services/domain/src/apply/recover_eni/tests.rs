use crate::apply::testing::jobs::Cloudy;
use crate::apply::testing::*;
use crate::command::*;
use crate::id::*;
use crate::invariant::steps_allowed;
use crate::row::{AddressState, EniKind, EniState, NO_NODE, OnEni, Policy, RecoveryKind};
use crate::version::{ClusterVersion, V8, V9};

const PRIMARY: &str = "10.2.0.5";
const PODS: &str = "10.2.0.6";
const CLAIMS: &str = "10.2.0.7";

/// Returns a restored ledger with a claim, and with a pod on `eni-1`. The ledger has no row
/// for that ENI.
fn restored() -> Cloudy {
    restored_at(newest())
}

fn restored_at(version: ClusterVersion) -> Cloudy {
    let (mut cloud, pool) = Cloudy::pooled_at(version);
    let [node, _] = [5, 6].map(|n| {
        cloud.world.node(RegisterNode {
            eni_slots: 2,
            addresses_per_eni: 3,
            pool: Some(pool),
            ..register_node(&format!("worker-{n}"), &format!("i-{n}"))
        })
    });
    cloud.node = node;
    let world = &mut cloud.world;
    world.vswitch = cloud.vswitch;
    world.claim(CLAIMS, Policy::Never);
    world.done(Command::Recover(Recover {
        cluster: name("anew", ClusterId::new),
        kind: RecoveryKind::Restored,
        revision_jump: 1 << 40,
        unknown_nodes: false,
    }));
    let add = world.add("a", PODS);
    let pod = Live {
        key: key("a"),
        boot: add.boot,
        invoked_at_ms: 1,
        pod: add.pod,
        eni: Some(name("eni-1", EniId::new)),
        addresses: add.addresses,
        bind: None,
    };
    for id in Vec::from_iter(world.ledger.nodes().map(|row| row.id)) {
        world.done(Command::ConfirmNode(ConfirmNode {
            node: id,
            word: Word::Report,
            live: Vec::from_iter((id == node).then(|| pod.clone())),
        }));
    }
    cloud
}

fn shown(cloud: &Cloudy, node: Option<&str>, addresses: &[&str]) -> Command {
    Command::RecoverEni(AdoptEni {
        id: name("eni-1", EniId::new),
        mac: name("00:16:3e:00:00:01", MacAddress::new),
        node: node.map(|node| name(node, NodeName::new)),
        vswitch: cloud.vswitch,
        kind: EniKind::Secondary,
        security_groups: vec![name("sg-1", SecurityGroup::new)],
        addresses: addresses.iter().map(|at| ip(at)).collect(),
        vlan: None,
        has_own_groups: false,
    })
}

/// The node of the only ENI, which has just these addresses afterwards.
fn recover(cloud: &mut Cloudy, node: Option<&str>, addresses: &[&str]) -> NodeId {
    cloud.world.done(shown(cloud, node, addresses));
    assert_eq!(
        cloud.world.groups.iter().try_for_each(steps_allowed),
        Ok(())
    );
    let ledger = &cloud.world.ledger;
    let [row] = Vec::from_iter(ledger.enis())[..] else {
        panic!("not one ENI");
    };
    assert_eq!(
        ledger.addresses_on(row),
        Vec::from_iter(addresses.iter().map(|at| ip(at)))
    );
    row.node
}

fn end_pod(cloud: &mut Cloudy) {
    let del = Release {
        node: cloud.node,
        ..cloud.world.del("a")
    };
    assert!(cloud.world.release(del));
    cloud.world.now_ms += 3_600_000;
    cloud.world.expire();
}

/// Promise: an ENI comes with its pod and its claim, and later with an address that it got since. No other address is warm at once, and a
/// repeat changes nothing.
#[test]
fn an_eni_comes_with_what_is_on_it() {
    let mut cloud = restored_at(newest());
    recover(&mut cloud, Some("worker-5"), &[PRIMARY, PODS]);
    assert!(matches!(
        cloud.world.state(PRIMARY),
        Some(AddressState::Cooling { .. })
    ));
    recover(&mut cloud, Some("worker-5"), &[PRIMARY, PODS, CLAIMS]);
    let revision = cloud.world.ledger.revision();
    recover(&mut cloud, Some("worker-5"), &[PRIMARY, PODS, CLAIMS]);
    assert_eq!(cloud.world.ledger.revision(), revision);
    assert!(cloud.world.ledger.holder(ip(PODS)).is_some());
}

/// Promise: a ledger in which 0.5.0 left a warm address on an ENI without a row breaks no rule, so its backups are accepted. It is repaired
/// whether the ENI still exists or not. An address on a known ENI is never just freed (the control).
#[test]
fn what_an_older_release_left_is_repaired() {
    for exists in [true, false] {
        let mut cloud = restored_at(V8);
        end_pod(&mut cloud);
        assert!(matches!(
            cloud.world.state(PODS),
            Some(AddressState::Idle { .. })
        ));
        cloud.world.raise(newest());
        if exists {
            recover(&mut cloud, Some("worker-5"), &[PRIMARY, PODS]);
            cloud.world.now_ms += 3_600_000;
            cloud.world.expire();
        }
        let freed = cloud.world.apply(Command::Reclaim(Reclaim {
            vswitch: cloud.vswitch,
            node: cloud.node,
            addresses: vec![ip(PODS)],
        }));
        assert_eq!(freed.result.is_ok(), !exists);
    }
}

/// Promise: an ENI is not recorded on another node than its pod. Once the pod has ended (the control), it moves there with its claim.
#[test]
fn an_eni_is_never_taken_from_a_pod() {
    let mut cloud = restored();
    let all = [PRIMARY, PODS, CLAIMS];
    cloud.world.refused(shown(&cloud, Some("worker-6"), &all));
    assert_eq!(recover(&mut cloud, Some("worker-5"), &all), cloud.node);
    cloud.world.refused(shown(&cloud, Some("worker-6"), &all));
    cloud.world.refused(shown(&cloud, None, &all));
    end_pod(&mut cloud);
    assert_ne!(recover(&mut cloud, Some("worker-6"), &all), cloud.node);
}

/// Promise: a detached ENI is kept with its claims, although its primary address is no claim's, and was withheld.
#[test]
fn a_detached_eni_is_kept_for_its_claims() {
    let mut cloud = restored();
    cloud.world.done(Command::NoteForeign(NoteForeign {
        vswitch: cloud.vswitch,
        come: vec![ip(PRIMARY)],
        gone: Vec::new(),
    }));
    let node = recover(&mut cloud, None, &[PRIMARY, CLAIMS]);
    assert_eq!(node, NO_NODE);
    assert!(
        cloud
            .world
            .ledger
            .enis()
            .all(|row| row.state == EniState::Kept)
    );
    let eni = name("eni-1", EniId::new);
    let on = Some(OnEni {
        node,
        eni: eni.clone(),
    });
    assert!(
        matches!(cloud.world.state(CLAIMS), Some(AddressState::Held { on: at, .. }) if at == on)
    );
    assert_eq!(
        cloud.world.state(PRIMARY),
        Some(AddressState::Idle {
            node,
            eni: Some(eni)
        })
    );
}

/// Promise: an adoption ends an assign of a claim's address that the ENI has, which could never succeed. The control: version 9 waits.
#[test]
fn an_adoption_ends_a_hopeless_assign() {
    let mut cloud = restored_at(V9);
    cloud.node = NO_NODE;
    let create = cloud.begin(cloud.create(&["10.2.0.99"]));
    let eni = cloud.job(create).eni;
    let made = Report::Created {
        eni: name("eni-2", EniId::new),
        mac: name("00:16:3e:00:00:02", MacAddress::new),
        addresses: vec![ip("10.2.0.99")],
    };
    cloud.through(create, [made]);
    let assign = cloud.begin(Plan::Assign {
        eni,
        addresses: vec![ip(CLAIMS)],
    });
    cloud.through(assign, [Report::Unknown]);
    let adoption = shown(&cloud, Some("worker-5"), &[PRIMARY, PODS, CLAIMS]);
    cloud.world.refused(adoption.clone());
    cloud.world.raise(newest());
    cloud.world.done(adoption);
    assert_eq!(cloud.world.ledger.jobs().count(), 0);
    assert!(matches!(
        cloud.world.state(CLAIMS),
        Some(AddressState::Held { on: Some(_), .. })
    ));
}
