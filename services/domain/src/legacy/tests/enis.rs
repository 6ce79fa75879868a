//! Old rules for ENIs and cloud jobs.

use super::*;
use crate::apply::{SETTLE_MS, is_shared_eni_primary};

const PRIMARY: &str = "10.1.0.5";
const SECOND: &str = "10.1.0.6";

/// Starts a static pod with an idle address of `eni-1`.
fn bind_static(cloud: &mut Cloudy, address: &str) {
    cloud.world.bind(Bind {
        node: cloud.node,
        vswitch: cloud.vswitch,
        eni: Some(name("eni-1", EniId::new)),
        claim: BindClaim::New {
            name: claim_name("pod-a"),
            policy: Policy::Never,
        },
        ..cloud.world.add("a", address)
    });
}

/// A cloud in which a static pod has an ENI of its own.
fn dedicated(version: ClusterVersion) -> Cloudy {
    let mut cloud = Cloudy::at(version);
    cloud.node = cloud.world.node(RegisterNode {
        eni_slots: 1,
        addresses_per_eni: 1,
        ..register_node("worker-5", "i-5")
    });
    cloud.in_use(&[PRIMARY]);
    bind_static(&mut cloud, PRIMARY);
    cloud
}

/// Creates a claim for each address, and returns true if one job may add them all to an ENI.
fn assigns_claims(version: ClusterVersion, addresses: &[&str]) -> bool {
    let mut cloud = Cloudy::at(version);
    let eni = cloud.in_use(&[PRIMARY]);
    for address in addresses {
        let create = create_claim(&format!("pod-{address}"), cloud.vswitch, address);
        cloud.world.done(Command::CreateClaim(create));
    }
    let addresses = addresses.iter().map(|text| ip(text)).collect();
    accepts_plan(&mut cloud, Plan::Assign { eni, addresses })
}

/// Starts a job that adds the address to the ENI, and loses the answer to its call.
fn assign_in_doubt(cloud: &mut Cloudy, eni: EniNumber, address: &str) {
    let addresses = vec![ip(address)];
    let job = cloud.begin(Plan::Assign { eni, addresses });
    cloud.through(job, [Report::Unknown]);
}

fn deletion(eni: EniNumber) -> Plan {
    let trunk_too = true;
    Plan::DeleteEni { eni, trunk_too }
}

fn reclaims(cloud: &mut Cloudy, node: NodeId, address: &str) -> bool {
    let reclaim = Reclaim {
        vswitch: cloud.vswitch,
        node,
        addresses: vec![ip(address)],
    };
    accepts(&mut cloud.world, Command::Reclaim(reclaim))
}

/// Records a warm address on `eni-1`, without a job.
fn plant_warm(cloud: &mut Cloudy, node: NodeId, address: &str) {
    let eni = Some(name("eni-1", EniId::new));
    let warm = Some(AddressState::Idle { node, eni });
    let change = Change::address(cloud.vswitch, ip(address), None, warm);
    cloud.world.ledger.install(&[change]);
}

/// Promise: from version 4 on, a job adds a claim's address to an ENI. From version 10 on, it adds
/// those of several claims.
#[test]
fn a_job_assigns_static_addresses() {
    changed_in(V4, [false, true], |version| {
        assigns_claims(version, &[SECOND])
    });
    changed_in(V10, [false, true], |version| {
        assigns_claims(version, &[SECOND, "10.1.0.7"])
    });
}

/// Promise: from version 4 on, a static address stays on its ENI when its pod ends.
#[test]
fn a_static_address_stays_on_its_eni() {
    changed_in(V4, [false, true], |version| {
        let mut cloud = dedicated(version);
        end_pod(&mut cloud, "a");
        let state = cloud.world.state(PRIMARY);
        matches!(state, Some(AddressState::Held { on: Some(_), .. }))
    });
}

/// Promise: from version 4 on, a claim's dedicated ENI outlives its node.
#[test]
fn a_dedicated_eni_outlives_its_node() {
    changed_in(V4, [EniState::Leaving, EniState::Available], |version| {
        let mut cloud = dedicated(version);
        remove_node(&mut cloud);
        only_eni(&cloud.world).state
    });
}

/// Promise: a removed node's shared ENI is deleted up to version 9, and kept with its static
/// address from version 10 on. From version 4 on, that address waits for the deletion.
#[test]
fn a_shared_eni_outlives_its_node() {
    for (version, expected) in [
        (V3, (EniState::Leaving, Phase::Held)),
        (V4, (EniState::Leaving, Phase::Releasing)),
        (V9, (EniState::Leaving, Phase::Releasing)),
        (V10, (EniState::Kept, Phase::Held)),
        (newest(), (EniState::Kept, Phase::Held)),
    ] {
        let mut cloud = Cloudy::at(version);
        cloud.in_use(&[PRIMARY, SECOND]);
        bind_static(&mut cloud, SECOND);
        remove_node(&mut cloud);
        let world = &cloud.world;
        let found = (only_eni(world).state, world.ledger.phase(ip(SECOND)));
        assert_eq!(found, expected, "at cluster version {version}");
    }
}

/// Promise: from version 10 on, an ENI records its last instance when its node is removed, and when
/// a restore takes it off its node.
#[test]
fn an_eni_records_its_last_instance() {
    changed_in(V10, [[false; 2], [true; 2]], |version| {
        let mut removed = Cloudy::at(version);
        removed.begin(removed.create(&[PRIMARY]));
        remove_node(&mut removed);
        let mut restored = dedicated(version);
        end_pod(&mut restored, "a");
        restore(&mut restored.world);
        [removed, restored].map(|cloud| only_eni(&cloud.world).last_instance.is_some())
    });
}

/// Promise: from version 5 on, a job has a nonce, and a new ENI records when it was planned.
#[test]
fn a_job_can_be_told_from_another_clusters() {
    changed_in(V5, [(false, None), (true, Some(1_000))], |version| {
        let mut cloud = Cloudy::at(version);
        let job = cloud.begin(cloud.create(&[PRIMARY]));
        let planned_at_ms = only_eni(&cloud.world).planned_at_ms;
        (cloud.job(job).nonce != 0, planned_at_ms)
    });
}

/// Promise: from version 5 on, an address cools only briefly on a full node in exclusive mode.
#[test]
fn cooling_is_short_on_a_full_node() {
    changed_in(V5, [COOLING_MS, SETTLE_MS], |version| {
        let mut cloud = in_pool(version, NodeMode::Exclusive, 1, 1);
        cloud.in_use(&["10.2.0.5"]);
        cloud.bind("a", "10.2.0.5");
        end_pod(&mut cloud, "a");
        cloud.world.ledger.next_due_ms().expect("it cools") - cloud.world.now_ms
    });
}

/// Promise: from version 8 on, a full trunk does not keep a node in a pool from getting a member.
#[test]
fn members_do_not_count_against_a_nodes_total() {
    let of_kind = |cloud: &Cloudy, kind, addresses: &[&str]| Plan::CreateEni {
        vswitch: cloud.vswitch,
        kind,
        security_groups: vec![name("sg-1", SecurityGroup::new)],
        addresses: addresses.iter().map(|text| ip(text)).collect(),
        has_own_groups: false,
    };
    changed_in(V8, [false, true], |version| {
        let mut cloud = in_pool(version, NodeMode::Shared, 1, 2);
        let full = ["10.2.0.5", "10.2.0.6"];
        let trunk = cloud.begin(of_kind(&cloud, EniKind::Trunk, &full));
        cloud.through(trunk, [Cloudy::created(&full), Report::Attached]);
        let member = of_kind(&cloud, EniKind::Member, &["10.2.0.7"]);
        accepts_plan(&mut cloud, member)
    });
}

/// Promise: from version 9 on, the cooling of an address on an ENI can end early.
#[test]
fn cooling_on_an_eni_ends_early() {
    changed_in(V9, [false, true], |version| {
        let mut cloud = Cloudy::at(version);
        cloud.in_use(&[PRIMARY]);
        cloud.bind("a", PRIMARY);
        end_pod(&mut cloud, "a");
        cloud.world.now_ms += SETTLE_MS;
        reclaims(&mut cloud, NO_NODE, PRIMARY)
    });
}

/// Promise: from version 9 on, a warm address is freed without a job if its ENI has no row.
#[test]
fn an_address_without_its_eni_is_freed() {
    changed_in(V9, [false, true], |version| {
        let mut cloud = in_pool(version, NodeMode::Shared, 2, 3);
        let node = cloud.node;
        plant_warm(&mut cloud, node, "10.2.0.5");
        reclaims(&mut cloud, node, "10.2.0.5")
    });
}

/// Promise: from version 9 on, a detached ENI with several IPv4 addresses counts as shared.
#[test]
fn a_detached_eni_can_be_shared() {
    changed_in(V9, [false, true], |version| {
        let mut cloud = dedicated(version);
        end_pod(&mut cloud, "a");
        let eni = only_eni(&cloud.world);
        let job = cloud.begin(Plan::KeepEni { eni: eni.number });
        cloud.through(job, [Report::Detached]);
        plant_warm(&mut cloud, NO_NODE, SECOND);
        is_shared_eni_primary(&cloud.world.ledger, NO_NODE, eni.id.as_ref(), ip(PRIMARY))
    });
}

/// Promise: from version 10 on, a job detaches and keeps a shared ENI.
#[test]
fn a_shared_eni_is_detached() {
    changed_in(V10, [false, true], |version| {
        let mut cloud = Cloudy::at(version);
        let eni = cloud.in_use(&[PRIMARY, SECOND]);
        accepts_plan(&mut cloud, Plan::KeepEni { eni })
    });
}

/// Promise: from version 10 on, the deletion of a detached ENI is refused for an attached one.
#[test]
fn an_attached_eni_is_not_deleted_as_detached() {
    changed_in(V10, [true, false], |version| {
        let mut cloud = Cloudy::at(version);
        let eni = cloud.in_use(&[PRIMARY]);
        cloud.node = NO_NODE;
        accepts_plan(&mut cloud, deletion(eni))
    });
}

/// Promise: from version 10 on, a deletion does not wait for a job that is in doubt.
#[test]
fn a_deletion_does_not_wait_for_a_doubt() {
    changed_in(V10, [false, true], |version| {
        let mut cloud = Cloudy::at(version);
        let eni = cloud.in_use(&[PRIMARY]);
        assign_in_doubt(&mut cloud, eni, SECOND);
        accepts_plan(&mut cloud, deletion(eni))
    });
}

/// Promise: from version 10 on, an update of an ENI from the cloud does not wait for a job that
/// is in doubt.
#[test]
fn an_update_from_the_cloud_does_not_wait_for_a_doubt() {
    changed_in(V10, [false, true], |version| {
        let mut cloud = in_pool(version, NodeMode::Shared, 2, 3);
        let eni = cloud.in_use(&["10.2.0.5"]);
        assign_in_doubt(&mut cloud, eni, "10.2.0.6");
        let row = only_eni(&cloud.world);
        let shown = AdoptEni {
            id: name("eni-1", EniId::new),
            mac: row.mac.clone().expect("created"),
            node: Some(name("worker-5", NodeName::new)),
            vswitch: row.vswitch,
            kind: row.kind,
            security_groups: row.security_groups.clone(),
            addresses: vec![row.primary],
            vlan: None,
            has_own_groups: false,
        };
        accepts(&mut cloud.world, Command::RecoverEni(shown))
    });
}

/// Promise: from version 10 on, a detached member does not keep a detached trunk
/// from being deleted.
#[test]
fn a_detached_trunk_has_no_members() {
    changed_in(V10, [false, true], |version| {
        let mut cloud = Cloudy::at(version);
        cloud.node = NO_NODE;
        let job = cloud.begin(cloud.create(&[PRIMARY]));
        let trunk = cloud.job(job).eni;
        cloud.through(job, [Cloudy::created(&[PRIMARY])]);
        let job = cloud.begin(cloud.create(&[SECOND]));
        let member = cloud.job(job).eni;
        // Only an ordinary ENI can be created without a node.
        for (number, kind) in [(trunk, EniKind::Trunk), (member, EniKind::Member)] {
            let before = cloud.world.ledger.eni(number).cloned();
            let mut after = before.clone();
            Arc::make_mut(after.as_mut().expect("there")).kind = kind;
            cloud.world.ledger.install(&[Change::Eni {
                number,
                before,
                after,
            }]);
        }
        accepts_plan(&mut cloud, deletion(trunk))
    });
}

/// Promise: from version 10 on, a new vSwitch quarantines an address that an ENI still has.
#[test]
fn a_new_vswitch_avoids_an_enis_address() {
    changed_in(V10, [Phase::NeverUsed, Phase::Quarantined], |version| {
        // Only the older rules delete a vSwitch that has an ENI.
        let mut cloud = Cloudy::at(V9);
        cloud.in_use(&[PRIMARY]);
        cloud.bind("a", PRIMARY);
        end_pod(&mut cloud, "a");
        let name = name("vsw-cloud", VSwitchName::new);
        for command in [
            Command::DeleteVSwitch(DeleteVSwitch { name }),
            Command::SetClusterVersion(SetClusterVersion { to: version }),
            Command::CreateVSwitch(create_vswitch("again", subnet("10.1.0.0/24", None), None)),
        ] {
            assert!(accepts(&mut cloud.world, command));
        }
        cloud.world.ledger.phase(ip(PRIMARY))
    });
}
