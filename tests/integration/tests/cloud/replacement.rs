//! A whole pool is drained, removed and replaced.
//!
//! With `BERTH_LONG=1` and `--nocapture` this measures the return of 200 static pods. `BERTH_BIN_DIR` names another release's programs.

use crate::parking::until_parked;
use crate::statics::{Life, claim, shown};
use crate::world::{World, name, region};
use berth_proto::v1;
use berth_testkit::repetitions;
use futures::future::join_all;
use std::time::Instant;

const TYPE: &str = "ecs.g7.xlarge";
const PODS_PER_NODE: usize = 40;

/// Promise: no static address leaves its ENI before its pod returns, also if the cloud releases an instance first. The pods return
/// to other nodes in another order, and share their calls.
#[tokio::test(flavor = "multi_thread")]
async fn a_pool_is_replaced() {
    let nodes: usize = repetitions(2, 5);
    let world = World::start(region(2 * nodes, TYPE)).await;
    world.furnish(nodes, TYPE, "shared").await;
    let pods = 0..nodes * PODS_PER_NODE;
    for made in join_all(
        pods.clone()
            .map(|n| world.client.create_claim(claim(&format!("db-{n}"), ""))),
    )
    .await
    {
        made.expect("made");
    }
    let lives =
        Vec::from_iter(pods.map(|n| Life::first(&format!("db-{n}"), 1 + n / PODS_PER_NODE)));
    let given = join_all(lives.iter().map(|life| life.begin(&world.client))).await;
    join_all(lives.iter().map(|life| life.end(&world.client))).await;
    world.until_quiet().await;

    world.cloud.with(|cloud| cloud.release_instance("i-1"));
    for node in 1..=nodes {
        let remove = v1::RemoveNodeRequest {
            name: name(node),
            ..Default::default()
        };
        world.client.remove_node(remove).await.expect("removed");
    }
    until_parked(&world).await;
    let in_cloud = world.in_cloud();
    let has_stayed = |answer: &&v1::AllocateResponse| {
        let first = &answer.addresses[0];
        in_cloud
            .get(&first.eni)
            .is_some_and(|all| all.iter().any(|at| at.to_string() == first.address))
    };
    let stayed = given.iter().filter(has_stayed).count();

    for node in 1..=nodes {
        world.node(nodes + node, TYPE).await;
    }
    let changes = || world.changes().values().sum::<u64>() as usize;
    let before = changes();
    let began = Instant::now();
    let next = Vec::from_iter(
        lives
            .iter()
            .enumerate()
            .map(|(n, life)| life.next(nodes + 1 + n % nodes)),
    );
    let again = join_all(next.iter().map(|life| life.begin(&world.client))).await;
    let calls = changes() - before;
    println!(
        "{stayed} of {} addresses stayed on their ENIs; the return took {:.1?} and {calls} changing calls",
        lives.len(),
        began.elapsed()
    );
    assert!(again.iter().map(shown).eq(given.iter().map(shown)));
    assert_eq!(stayed, lives.len());
    assert!(
        calls < 2 * lives.len(),
        "each address had its own two calls"
    );
}
