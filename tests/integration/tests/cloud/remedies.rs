//! What Berth does, or tells an administrator to do, when the cloud has no room or contradicts it.

use crate::periods;
use crate::pods::addresses;
use crate::world::{World, region};
use berth_proto::v1;

const TYPE: &str = "ecs.g7.4xlarge";

fn pods(node: usize, count: usize) -> impl Iterator<Item = (usize, String)> {
    (0..count).map(move |n| (node, format!("pod-{node}-{n}")))
}

/// Waits until the pod's refusal has these words, and `explain` too. Its first tries may only hear that the cloud is being asked.
async fn is_told(world: &World, node: usize, pod: &str, words: &str) {
    let asked = World::add(node, pod).pod.expect("a pod");
    let request = v1::ExplainPodRequest {
        cluster: "default".into(),
        namespace: asked.namespace,
        pod: asked.name,
        stale: false,
    };
    let both = async || {
        let refusal = world.refused(node, pod).await;
        let explained = world
            .client
            .explain_pod(request.clone())
            .await
            .expect("an answer");
        refusal.contains(words) && explained.findings.concat().contains(words)
    };
    world.until(words, both).await;
}

/// Promise: at the account's ENI quota, another node's unused ENI makes room for a pod, and ENIs with pods stay.
#[tokio::test(flavor = "multi_thread")]
async fn unused_enis_make_room() {
    let mut setup = region(2, TYPE);
    setup.limits.enis = 2;
    let world = World::start(setup).await;
    world.furnish(2, TYPE, "exclusive").await;
    addresses(world.come(pods(1, 2)).await);
    is_told(&world, 2, "early", "raise the account's ENI quota").await;
    world
        .client
        .release(World::del(1, "pod-1-0"))
        .await
        .expect("released");
    addresses(world.come(pods(2, 1)).await);
    world.agree().await;
    let bound: Vec<u32> = world.enis().await.iter().map(|eni| eni.bound).collect();
    assert_eq!(bound, [1, 1]);
}

/// Promise: on a full exclusive node a replaced pod does not wait for the vSwitch's cooling. While there is room, addresses cool.
#[tokio::test(flavor = "multi_thread")]
async fn a_full_exclusive_node_replaces_a_pod() {
    let world = World::usual(1, TYPE, "exclusive").await;
    let slow = v1::SetVSwitchRequest {
        name: "pods".into(),
        cooling_ms: 3_600_000,
        ..Default::default()
    };
    world.client.set_vswitch(slow).await.expect("set");
    addresses(world.come([(1, "first".to_owned())]).await);
    world
        .client
        .release(World::del(1, "first"))
        .await
        .expect("released");
    addresses(world.come(pods(1, 6)).await);
    is_told(&world, 1, "seventh", "still cool").await;
    world
        .client
        .release(World::del(1, "pod-1-0"))
        .await
        .expect("released");
    addresses(world.come([(1, "next".to_owned())]).await);
}

/// Promise: a node is not registered with another zone or type than the cloud says.
#[tokio::test(flavor = "multi_thread")]
async fn the_cloud_checks_a_new_node() {
    let world = World::start_with(region(1, TYPE), 1, periods::PATIENT_LOOKUPS).await;
    world.furnish(0, TYPE, "shared").await;
    for (zone, instance_type, real) in [
        ("cn-hangzhou-j", TYPE, "cn-hangzhou-i"),
        ("cn-hangzhou-i", "ecs.g7.xlarge", TYPE),
    ] {
        let request = v1::RegisterNodeRequest {
            name: "wrong".into(),
            zone: zone.into(),
            identity: "i-1".into(),
            instance_type: instance_type.into(),
            pool: "web".into(),
            ..Default::default()
        };
        let said = world
            .client
            .register_node(request)
            .await
            .expect_err("contradicted")
            .to_string();
        assert!(
            said.contains(&format!("the cloud, which reports {real}")),
            "{said}"
        );
    }
    world.node(1, TYPE).await;
}

/// Promise: a pod on a released machine is told `node remove`, and one in a full vSwitch `pool set --vswitch`.
#[tokio::test(flavor = "multi_thread")]
async fn messages_name_the_remedy() {
    let world = World::with_periods(2, TYPE, "shared", periods::NO_ROUNDS).await;
    world.cloud.with(|cloud| cloud.release_instance("i-2"));
    is_told(&world, 2, "lost", "berthctl node remove").await;
    let world = World::usual(1, TYPE, "shared").await;
    let small = v1::SetVSwitchRequest {
        name: "pods".into(),
        exclusions: vec!["10.1.0.2-10.1.15.252".into()],
        ..Default::default()
    };
    world.client.set_vswitch(small).await.expect("set");
    addresses(world.come(pods(1, 1)).await);
    is_told(&world, 1, "more", "berthctl pool set web --vswitch").await;
}

/// Promise: a MAC in any spelling leads to its ENI, whose timeline has its own pod and no other.
#[tokio::test(flavor = "multi_thread")]
async fn from_a_mac_to_a_timeline() {
    let world = World::usual(1, TYPE, "exclusive").await;
    addresses(world.come(pods(1, 2)).await);
    let eni = world
        .enis()
        .await
        .into_iter()
        .find(|eni| eni.bound == 1)
        .expect("an ENI");
    let text = eni.mac.to_uppercase().replace(':', "-");
    let found = world
        .client
        .list_matches(v1::ListMatchesRequest { text, stale: false })
        .await
        .expect("an answer");
    assert_eq!(
        Vec::from_iter(found.matches.iter().map(|one| &one.name)),
        [&eni.id]
    );
    let subject = Some(v1::list_history_request::Subject::Eni(eni.id));
    let page = world
        .client
        .list_history(v1::ListHistoryRequest {
            subject,
            ..Default::default()
        })
        .await
        .expect("a page");
    let count = |cause| {
        page.groups
            .iter()
            .filter(|group| group.cause == cause)
            .count()
    };
    assert!(count("bind") == 1 && count("advance-job") > 0, "{page:?}");
}
