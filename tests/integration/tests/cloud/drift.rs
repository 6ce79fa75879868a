//! Changes in the cloud's console, and in a pool, under existing ENIs.

use crate::periods;
use crate::statics::{Life, TYPE, claim};
use crate::world::{World, name, now_ms, region};
use berth_cloud_sim::eni::Eni;
use berth_cloud_sim::setup::Setup;
use berth_proto::v1;
use std::net::IpAddr;

/// A region in which ENIs move at once.
pub fn quick(machines: usize, instance_type: &str) -> Setup {
    let mut setup = region(machines, instance_type);
    (
        setup.times.attach_ms,
        setup.times.detach_ms,
        setup.times.delete_ms,
    ) = (0, 0, 0);
    setup
}

/// A new ENI of somebody else's, with this value in Berth's tag.
pub fn others_eni(world: &World, owner: &str) -> String {
    let parameters = [
        ("VSwitchId", "vsw-small"),
        ("SecurityGroupId", "sg-machines"),
        ("Tag.1.Key", "berth-cluster"),
        ("Tag.1.Value", owner),
    ];
    let answer = world.stranger("CreateNetworkInterface", &parameters);
    answer["NetworkInterfaceId"]
        .as_str()
        .expect("an id")
        .to_owned()
}

fn ip(answer: &v1::AllocateResponse) -> &str {
    answer.addresses[0]
        .address
        .split('/')
        .next()
        .expect("an address")
}

/// The pod's ENI in the cloud.
pub fn eni_of(world: &World, answer: &v1::AllocateResponse) -> Eni {
    world.cloud.with(|cloud| {
        cloud.settle(now_ms());
        cloud
            .enis()
            .find(|eni| eni.id == answer.addresses[0].eni)
            .expect("there")
            .clone()
    })
}

/// Whether the cloud has the pod's address on that node, in that security group alone.
fn works(world: &World, answer: &v1::AllocateResponse, node: usize, group: &str) -> bool {
    let (eni, address) = (
        eni_of(world, answer),
        ip(answer).parse::<IpAddr>().expect("an address"),
    );
    eni.addresses().contains(&address)
        && eni.instance == Some(format!("i-{node}"))
        && eni.security_groups == [group]
}

async fn start(world: &World, pod: &str, node: usize) -> v1::AllocateResponse {
    Life::first(pod, node).begin(&world.client).await
}

/// Nodes that keep addresses warm.
async fn warm(nodes: usize, periods: &str) -> World {
    let world = World::start_with(quick(nodes, TYPE), 1, periods).await;
    world.furnish(nodes, TYPE, "shared").await;
    let pool = v1::SetNodePoolRequest {
        warm_up: 6,
        min_idle: 3,
        ..World::pool(&["pods"], "shared")
    };
    world.client.set_node_pool(pool).await.expect("set");
    world
}

pub async fn differences(world: &World) -> Vec<(String, String)> {
    let compared = world
        .client
        .compare_cloud(Default::default())
        .await
        .expect("compared");
    compared
        .differences
        .into_iter()
        .map(|difference| (difference.kind, difference.eni))
        .collect()
}

async fn harmed_pods(world: &World) -> Vec<String> {
    let listed = world
        .client
        .list_troubles(Default::default())
        .await
        .expect("listed");
    let harmed = listed
        .troubles
        .into_iter()
        .filter(|trouble| trouble.reason == "ChangedInCloud");
    let mut names: Vec<String> = harmed.map(|trouble| trouble.name).collect();
    names.sort();
    names
}

/// Promise: a pod that starts right after `pool set` has the new security group, and old ENIs get it and the new tags too.
#[tokio::test(flavor = "multi_thread")]
async fn enis_follow_their_pool() {
    let world = warm(1, periods::SHIPPED).await;
    let old = start(&world, "old", 1).await;
    assert!(works(&world, &old, 1, "sg-built-in"));
    // The first call fails, so a pod that did not wait would be in the old group.
    world.cloud.with(|cloud| {
        let (action, fault) = (
            "ModifyNetworkInterfaceAttribute".into(),
            berth_cloud_sim::Fault::Conflict,
        );
        cloud.setup().faults.script.push(berth_cloud_sim::Scripted {
            action,
            call: 1,
            fault,
        });
    });
    let pool = v1::SetNodePoolRequest {
        security_groups: vec!["sg-machines".into()],
        eni_tags: [("team".into(), "web".into())].into(),
        ..World::pool(&["pods"], "shared")
    };
    world.client.set_node_pool(pool).await.expect("set");
    let new = start(&world, "new", 1).await;
    assert!(works(&world, &new, 1, "sg-machines") && works(&world, &old, 1, "sg-machines"));
    world
        .until("the ENI is tagged", async || {
            eni_of(&world, &old).tags.contains_key("team")
        })
        .await;
}

/// Promise: a static address leaves an ENI that may not get its pool's new security group, so that its pod starts in that group.
#[tokio::test(flavor = "multi_thread")]
async fn a_static_pod_leaves_an_outdated_eni() {
    let world = warm(1, periods::SHIPPED).await;
    world
        .client
        .create_claim(claim("db-0", ""))
        .await
        .expect("made");
    let (old, db) = (
        start(&world, "old", 1).await,
        start(&world, "db-0", 1).await,
    );
    Life::first("db-0", 1).end(&world.client).await;
    world.cloud.with(|cloud| {
        cloud
            .setup()
            .faults
            .denied
            .insert("ModifyNetworkInterfaceAttribute".into())
    });
    let pool = v1::SetNodePoolRequest {
        security_groups: vec!["sg-machines".into()],
        ..World::pool(&["pods"], "shared")
    };
    world.client.set_node_pool(pool).await.expect("set");
    let again = Life::first("db-0", 1).next(1).begin(&world.client).await;
    assert_eq!(ip(&again), ip(&db));
    assert!(works(&world, &again, 1, "sg-machines") && works(&world, &old, 1, "sg-built-in"));
}

/// Promise: of addresses that somebody unassigned, a running pod's and a claim's come back, and no new pod gets a warm one.
#[tokio::test(flavor = "multi_thread")]
async fn unassigned_addresses_are_mended() {
    let world = warm(1, periods::FREQUENT_AUDITS).await;
    world
        .client
        .create_claim(claim("db-0", ""))
        .await
        .expect("made");
    start(&world, "on-the-primary", 1).await;
    let (web, db) = (
        start(&world, "web", 1).await,
        start(&world, "db-0", 1).await,
    );
    Life::first("db-0", 1).end(&world.client).await;
    world.settle().await;
    let eni = world.enis().await.remove(0);
    for address in eni.addresses.iter().filter(|at| **at != eni.primary) {
        world.stranger(
            "UnassignPrivateIpAddresses",
            &[
                ("NetworkInterfaceId", &eni.id),
                ("PrivateIpAddress.1", address),
            ],
        );
    }
    world
        .until("the running pod has its address again", async || {
            works(&world, &web, 1, "sg-built-in")
        })
        .await;
    let agrees = async || {
        let (cloud, enis) = (world.in_cloud(), world.enis().await);
        let (here, there) = (&enis[0].addresses, &cloud[&eni.id]);
        // A refill that the ledger has not recorded yet can make the counts equal.
        here.len() == there.len() && there.iter().all(|at| here.contains(&at.to_string()))
    };
    world
        .until("the ledger has given up the others", agrees)
        .await;
    let again = Life::first("db-0", 1).next(1).begin(&world.client).await;
    assert_eq!(ip(&again), ip(&db));
    for answer in [again, start(&world, "new", 1).await] {
        assert!(works(&world, &answer, 1, "sg-built-in"), "{answer:?}");
    }
}

/// Promise: no new pod gets an ENI that was detached, moved or put into another group. Its pods are named, and the pod on an untouched
/// ENI is not (the control).
#[tokio::test(flavor = "multi_thread")]
async fn changed_enis_get_no_new_pods() {
    let world = warm(4, periods::FREQUENT_AUDITS).await;
    let mut enis = Vec::new();
    for node in 1..=4 {
        enis.push(
            start(&world, &format!("old-{node}"), node)
                .await
                .addresses
                .remove(0)
                .eni,
        );
    }
    world.settle().await;
    for (action, at, parameter) in [
        ("DetachNetworkInterface", 0, ("InstanceId", "i-1")),
        ("DetachNetworkInterface", 1, ("InstanceId", "i-2")),
        ("AttachNetworkInterface", 1, ("InstanceId", "i-4")),
        (
            "ModifyNetworkInterfaceAttribute",
            2,
            ("SecurityGroupId.1", "sg-machines"),
        ),
    ] {
        world.stranger(action, &[("NetworkInterfaceId", &enis[at]), parameter]);
    }
    world
        .until("three pods are named", async || {
            harmed_pods(&world).await == ["old-1", "old-2", "old-3"]
        })
        .await;
    let is_reported = async || {
        differences(&world)
            .await
            .contains(&("groups".into(), enis[2].clone()))
    };
    world
        .until("the other group is reported", is_reported)
        .await;
    for node in 1..=4 {
        let new = start(&world, &format!("new-{node}"), node).await;
        assert!(works(&world, &new, node, "sg-built-in"), "{new:?}");
        Life::first(&format!("old-{node}"), node)
            .end(&world.client)
            .await;
    }
    let is_replaced = async || {
        enis.iter()
            .map(|eni| world.in_cloud().contains_key(eni))
            .eq([false, true, false, true])
    };
    world
        .until("only the moved ENI and the untouched one stay", is_replaced)
        .await;
}

/// Promise: others' ENIs and a smaller type reduce a node's capacity; a resized or released instance, a deleted security group and a
/// changed vSwitch are reported, and nothing else is.
#[tokio::test(flavor = "multi_thread")]
async fn instances_groups_and_vswitches_are_compared() {
    let world = World::start_with(quick(4, TYPE), 1, "audit=3000,inventory=3000").await;
    let other = others_eni(&world, "another");
    world.stranger(
        "AttachNetworkInterface",
        &[("NetworkInterfaceId", &other), ("InstanceId", "i-1")],
    );
    world.furnish(4, TYPE, "shared").await;
    let slots = async |node| {
        let request = v1::GetNodeRequest {
            name: name(node),
            stale: false,
        };
        world
            .client
            .get_node(request)
            .await
            .expect("there")
            .eni_slots
    };
    world
        .until("the other ENI counts", async || slots(1).await == 6)
        .await;
    world.cloud.with(|cloud| {
        cloud.setup().instances[1].instance_type = "ecs.g7.xlarge".into();
        cloud.release_instance("i-3");
        cloud.delete_security_group("sg-built-in").expect("unused");
        cloud.setup().vswitches.retain(|row| row.id != "vsw-i");
    });
    let wanted = [
        ("vswitch", "vsw-i"),
        ("security-group", "sg-built-in"),
        ("instance", "i-2"),
        ("instance", "i-3"),
    ];
    let wanted = wanted.map(|(kind, id)| (kind.to_owned(), id.to_owned()));
    world
        .until("all are reported", async || {
            differences(&world).await == wanted
        })
        .await;
    world
        .until("the smaller type counts", async || slots(2).await == 3)
        .await;
    assert_eq!(slots(4).await, 7);
}

/// Promise: a claim's own ENI that was detached or put into another group goes on guarding its address, and its next pod works.
#[tokio::test(flavor = "multi_thread")]
async fn a_claims_changed_eni_guards_its_address() {
    let world = World::start_with(quick(1, TYPE), 1, periods::FREQUENT_AUDITS).await;
    world.furnish(1, TYPE, "exclusive").await;
    let mut pods = Vec::new();
    for (pod, action, parameter) in [
        ("db-0", "DetachNetworkInterface", ("InstanceId", "i-1")),
        (
            "db-1",
            "ModifyNetworkInterfaceAttribute",
            ("SecurityGroupId.1", "sg-machines"),
        ),
    ] {
        world
            .client
            .create_claim(claim(pod, ""))
            .await
            .expect("made");
        let first = start(&world, pod, 1).await;
        Life::first(pod, 1).end(&world.client).await;
        world.stranger(
            action,
            &[("NetworkInterfaceId", &first.addresses[0].eni), parameter],
        );
        pods.push((pod, first));
    }
    let are_kept = async || {
        world
            .enis()
            .await
            .iter()
            .filter(|eni| eni.state == "kept")
            .count()
            == 2
    };
    world.until("both ENIs are kept", are_kept).await;
    for (pod, first) in pods {
        let again = Life::first(pod, 1).next(1).begin(&world.client).await;
        assert!(
            ip(&again) == ip(&first) && works(&world, &again, 1, "sg-built-in"),
            "{again:?}"
        );
    }
}
