//! Many ENIs at once, as Terway's own load test of its NetworkInterface objects (`tests/stress`, TestNetworkInterfaceStress) has them.

use crate::pods::addresses;
use crate::world::World;
use berth_proto::v1;
use berth_testkit::repetitions;
use std::collections::BTreeSet;
use std::time::Instant;

/// Each of this type has seven ENIs for pods.
const NODES: usize = 30;
const ENIS: usize = NODES * 7;

fn pods(name: &str) -> impl Iterator<Item = (usize, String)> {
    (1..=NODES).flat_map(move |node| (0..7).map(move |n| (node, format!("{name}-{node}-{n}"))))
}

/// Promise: hundreds of ENIs are made together, each listed once on pages of any size, and each changes hands when its pod is replaced, without a call to
/// the cloud. How many of each a second is printed.
#[tokio::test(flavor = "multi_thread")]
async fn many_enis_are_made_listed_and_changed() {
    let world = World::usual(NODES, "ecs.g7.4xlarge", "exclusive").await;
    let rate = |what: &str, count: usize, began: Instant| {
        let each_s = count as f64 / began.elapsed().as_secs_f64();
        println!("{what}: {each_s:.0} a second");
    };
    let began = Instant::now();
    addresses(world.come(pods("first")).await);
    rate("ENIs made, attached and bound", ENIS, began);
    world.settle().await;

    let began = Instant::now();
    let lists = repetitions(5, 50);
    for page_size in (20..470).step_by(450 / lists) {
        let (mut seen, mut page_token) = (BTreeSet::new(), String::new());
        loop {
            let request = v1::ListEnisRequest {
                page_size,
                page_token,
                ..v1::ListEnisRequest::default()
            };
            let page = world.client.list_enis(request).await.expect("listed");
            for eni in page.enis {
                assert!(seen.insert(eni.id), "an ENI is on two pages");
            }
            page_token = page.next_page_token;
            if page_token.is_empty() {
                break;
            }
        }
        assert_eq!(seen.len(), ENIS);
    }
    rate("ENIs listed", ENIS * lists, began);

    let before = world.changes();
    let began = Instant::now();
    for (node, pod) in pods("first") {
        let released = world.client.release(World::del(node, &pod)).await;
        assert!(released.expect("released").released, "{pod}");
    }
    addresses(world.come(pods("second")).await);
    rate(
        "ENIs given to another pod, with a second of cooling",
        ENIS,
        began,
    );
    assert_eq!(world.changes(), before, "no ENI was made or taken away");
    world.agree().await;
}
