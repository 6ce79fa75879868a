//! Pods of nodes in pools get addresses of ENIs.

use crate::parking::until_parked;
use crate::periods;
use crate::vswitches::two;
use crate::world::{Came, World, region};
use berth_cloud_sim::Chances;
use berth_proto::v1;
use berth_testkit::polling::{PATIENCE, eventually};
use std::collections::BTreeSet;

/// Every pod has an address of its own on an ENI of its node.
pub fn addresses(answers: Vec<Came>) -> BTreeSet<String> {
    let count = answers.len();
    let mut found = BTreeSet::new();
    for (pod, answer) in answers {
        let address = &answer.addresses[0];
        assert!(!address.eni.is_empty(), "{pod}: {address:?}");
        found.insert(address.address.clone());
    }
    assert_eq!(found.len(), count, "an address was given twice");
    found
}

/// Promise: pods on an empty node get addresses of ENIs that are made for them, and the next pod takes a warm one without a call.
#[tokio::test(flavor = "multi_thread")]
async fn the_first_pods_of_a_node() {
    let world = World::usual(1, "ecs.g7.4xlarge", "shared").await;
    let pods = (0..35).map(|n| (1, format!("pod-{n}")));
    addresses(world.come(pods).await);
    world.agree().await;
    let before = world.changes();
    // 35 sets: two ENIs of thirty.
    assert_eq!(before["CreateNetworkInterface"], 2, "{before:?}");
    assert_eq!(before["AttachNetworkInterface"], 2, "{before:?}");
    for n in 0..5 {
        let del = World::del(1, &format!("pod-{n}"));
        assert!(world.client.release(del).await.expect("released").released);
    }
    world
        .until("five have cooled", async || {
            let request = v1::GetNodeRequest {
                name: "worker-1".into(),
                stale: false,
            };
            world.client.get_node(request).await.expect("there").idle >= 5
        })
        .await;
    let pods = (100..105).map(|n| (1, format!("pod-{n}")));
    addresses(world.come(pods).await);
    assert_eq!(world.changes(), before, "a warm address needs no call");
    world.agree().await;
}

/// Promise: a pod with several interfaces has each of them on an ENI of its node, in the vSwitch that it says.
#[tokio::test(flavor = "multi_thread")]
async fn several_interfaces() {
    let world = two().await;
    let of = |interface: &str, vswitch: &str| {
        let mut add = World::add(1, "db-0");
        add.attachment.as_mut().expect("it has one").interface = interface.into();
        add.vswitch = vswitch.into();
        add
    };
    let places = [("eth0", "small"), ("net1", "large")];
    let all = v1::AllocateAllRequest {
        interfaces: places
            .map(|(interface, vswitch)| of(interface, vswitch))
            .into(),
    };
    let given = eventually("both are there", || world.client.allocate_all(all.clone())).await;
    let enis = world.enis().await;
    for (one, (_, vswitch)) in given.interfaces.iter().zip(places) {
        let eni = { enis.iter() }.find(|eni| eni.id == one.addresses[0].eni);
        let eni = eni.expect("listed");
        assert_eq!(
            (eni.vswitch.as_str(), eni.node.as_str()),
            (vswitch, "worker-1")
        );
    }
    world.agree().await;
}

/// Promise: warm addresses need no cloud: pods get every one of them while all its calls fail. Control: the next pod gets none.
#[tokio::test(flavor = "multi_thread")]
async fn warm_addresses_are_there_at_once() {
    const WARM: u32 = 25;
    let world = World::usual(1, "ecs.g7.4xlarge", "shared").await;
    let pool = v1::SetNodePoolRequest {
        min_idle: WARM,
        max_idle: 30,
        ..World::pool(&["pods"], "shared")
    };
    world.client.set_node_pool(pool).await.expect("set");
    let idle = async || {
        let request = v1::GetNodeRequest {
            name: "worker-1".into(),
            stale: false,
        };
        world.client.get_node(request).await.expect("there").idle
    };
    world
        .until("they are warm", async || idle().await >= WARM)
        .await;
    world.settle().await;
    world.faults(Some(Chances {
        error_before: 1_000,
        ..Chances::default()
    }));
    let mut answers = Vec::new();
    for pod in (0..idle().await).map(|n| format!("pod-{n}")) {
        let answer = world.client.allocate(World::add(1, &pod)).await;
        answers.push((pod, answer.expect("a warm address")));
    }
    assert!(addresses(answers).len() >= WARM as usize);
    world.refused(1, "one-more").await;
}

/// Promise: two thousand pods on twenty empty nodes cost at most 1.15 times the fewest calls there could be, and no action is
/// called more often than its budget allows.
///
/// The fewest with ten addresses per call: an ENI holds thirty, so a hundred pods of a node take 4 ENIs (made, attached) and
/// 6 further calls that assign; and one look that shows that all are attached.
#[tokio::test(flavor = "multi_thread")]
async fn two_thousand_pods_on_empty_nodes() {
    const NODES: usize = 20;
    const PODS: usize = 100;
    // The margin has room for audits.
    let periods = format!("{},audit=60000", periods::for_bursts());
    let mut setup = region(NODES, "ecs.g7.4xlarge");
    // The pods alone would fill the group, and a node whose jobs are slow orders spare addresses.
    setup.limits.addresses_per_security_group = 2 * NODES * PODS;
    let mut world = World::start_with(setup, 1, &periods).await;
    world.furnish(NODES, "ecs.g7.4xlarge", "shared").await;
    world.until_quiet().await;
    let for_registration: u64 = world.calls().values().sum();
    let pods =
        (0..PODS).flat_map(|n| (1..=NODES).map(move |node| (node, format!("pod-{node}-{n}"))));
    let began = std::time::Instant::now();
    let Ok(answers) = tokio::time::timeout(PATIENCE, world.come(pods)).await else {
        let status = world.client.cloud_status(Default::default()).await;
        let jobs = world.jobs().await;
        let log = world.cluster.members()[0].log_tail();
        panic!("pods still wait: {status:?}\n{jobs:?}\n{log}");
    };
    addresses(answers);
    let took = began.elapsed();
    world.agree().await;
    let calls = world.calls();
    let status = world.client.cloud_status(v1::CloudStatusRequest {}).await;
    for action in status.expect("the leader answers").calls {
        // All of them were made within less than a minute.
        assert!(action.count <= u64::from(action.per_minute), "{action:?}");
    }
    let made = calls.values().sum::<u64>() - for_registration;
    let fewest = (NODES * (4 + 4 + 6) + 1) as u64;
    println!("{NODES} nodes x {PODS} pods: {made} calls in {took:?}, fewest {fewest}: {calls:?}");
    assert!(
        made * 100 <= fewest * 115,
        "{made} calls for {fewest}: {calls:?}"
    );
}

/// Promise: with every kind of fault at every call pods get addresses all the same, none twice, and afterwards cloud and ledger
/// say the same.
#[tokio::test(flavor = "multi_thread")]
async fn a_cloud_that_fails() {
    let world = World::usual(2, "ecs.g7.4xlarge", "shared").await;
    world.faults(Some(Chances {
        error_before: 50,
        error_after: 50,
        lost_before: 50,
        lost_after: 50,
        throttled: 50,
        conflict: 50,
        partial: 200,
    }));
    let pods = (0..60).flat_map(|n| (1..=2).map(move |node| (node, format!("pod-{node}-{n}"))));
    addresses(world.come(pods).await);
    world.faults(None);
    world.agree().await;
}

/// Promise: a leader that is killed in the middle of its cloud calls leaks nothing and repeats nothing: the next one goes on.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_is_killed() {
    let mut world = World::usual_with(2, 3, "shared").await;
    let pods: Vec<_> = (0..60)
        .flat_map(|n| (1..=2).map(move |node| (node, format!("pod-{node}-{n}"))))
        .collect();
    let coming = world.coming(pods);
    world
        .until("an ENI is on its way", async || {
            !world.jobs().await.is_empty() || !world.changes().is_empty()
        })
        .await;
    world.kill_leader().await;
    addresses(coming.join_all().await);
    world.agree().await;
}

/// Promise: pods that were scheduled to a node find their addresses there: nothing waits for the cloud once they are called for. For those that
/// have a static address already nothing is brought.
#[tokio::test(flavor = "multi_thread")]
async fn scheduled_pods_are_expected() {
    let world = World::usual(1, "ecs.g7.4xlarge", "shared").await;
    let names: Vec<String> = (0..25).map(|n| format!("pod-{n}")).collect();
    let statics: Vec<String> = (0..5).map(|n| format!("db-{n}")).collect();
    for pod in &statics {
        let claim = crate::statics::claim(pod, "");
        world.client.create_claim(claim).await.expect("made");
    }
    until_parked(&world).await;
    let count_in_cloud = || world.in_cloud().values().map(BTreeSet::len).sum::<usize>();
    let parked = count_in_cloud();
    let _facts = world.scheduled(1, &[&names[..], &statics].concat()).await;
    world
        .until("twenty-five are warm", async || {
            let request = v1::GetNodeRequest {
                name: "worker-1".into(),
                stale: false,
            };
            world.client.get_node(request).await.expect("there").idle == 25
        })
        .await;
    world.agree().await;
    assert_eq!(count_in_cloud(), parked + 25);
    let before = world.changes();
    addresses(world.come(names.into_iter().map(|name| (1, name))).await);
    assert_eq!(world.changes(), before, "all were there");
    world.agree().await;
}
