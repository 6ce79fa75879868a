//! The cloud fails for a while.

use crate::pods::addresses;
use crate::world::World;
use berth_cloud_sim::Chances;
use berth_proto::v1;
use berth_testkit::polling::eventually;

const NODES: usize = 5;

async fn status(world: &World) -> v1::CloudStatusResponse {
    let status = world.client.cloud_status(v1::CloudStatusRequest {}).await;
    status.expect("known")
}

/// Promise: while every call fails the leader by itself gives out only what is warm, and status says so and why; a warm address is given all the same.
/// When the cloud is back everything is done again, and who has waited is served.
#[tokio::test(flavor = "multi_thread")]
async fn status_says_what_is_still_done() {
    let world = World::usual(NODES, "ecs.g7.4xlarge", "shared").await;
    let pool = v1::SetNodePoolRequest {
        min_idle: 2,
        ..World::pool(&["pods"], "shared")
    };
    world.client.set_node_pool(pool).await.expect("set");
    let warm = async |node: usize| {
        let request = v1::GetNodeRequest {
            name: crate::world::name(node),
            stale: false,
        };
        world.client.get_node(request).await.expect("there").idle >= 2
    };
    for node in 1..=NODES {
        world.until("two are warm", async || warm(node).await).await;
    }
    assert_eq!(status(&world).await.level, "normal");
    world.faults(Some(Chances {
        error_before: 1_000,
        ..Chances::default()
    }));
    let waiting =
        (1..=NODES).flat_map(|node| (0..12).map(move |n| (node, format!("pod-{node}-{n}"))));
    let waiting = world.coming(waiting);
    let why = eventually("only probes go out", async || {
        let status = status(&world).await;
        (status.level == "cached only").then_some(status.why)
    })
    .await;
    assert!(why.contains("calls failed or were throttled"), "{why}");
    world.faults(None);
    addresses(waiting.join_all().await);
    world
        .until("everything is done again", async || {
            status(&world).await.level == "normal"
        })
        .await;
    world.agree().await;
}
