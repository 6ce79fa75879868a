//! Many ENIs at once, as Terway's own load test of its NetworkInterface objects (`tests/stress`, TestNetworkInterfaceStress) has them.

use crate::pods::addresses;
use crate::world::World;
use berth_proto::v1;
use berth_testkit::repetitions;
use std::collections::BTreeSet;
use std::time::Instant;

fn nodes() -> usize {
    repetitions(6, 30)
}

fn pods(name: &str) -> impl Iterator<Item = (usize, String)> {
    (1..=nodes()).flat_map(move |node| (0..7).map(move |n| (node, format!("{name}-{node}-{n}"))))
}

/// Promise: many ENIs are made together, each listed once on pages of any size, and each changes hands when its pod is replaced, without a call to
/// the cloud. How many of each a second is printed.
#[tokio::test(flavor = "multi_thread")]
async fn many_enis_are_made_listed_and_changed() {
    let world = World::usual(nodes(), "ecs.g7.4xlarge", "exclusive").await;
    // Each node of this type has seven ENIs for pods.
    let enis = nodes() * 7;
    let rate = |what: &str, count: usize, began: Instant| {
        let each_s = count as f64 / began.elapsed().as_secs_f64();
        println!("{what}: {each_s:.0} a second");
    };
    let began = Instant::now();
    addresses(world.come(pods("first")).await);
    rate("ENIs made, attached and bound", enis, began);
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
        assert_eq!(seen.len(), enis);
    }
    rate("ENIs listed", enis * lists, began);

    let before = world.changes();
    let began = Instant::now();
    for (node, pod) in pods("first") {
        let released = world.client.release(World::del(node, &pod)).await;
        assert!(released.expect("released").released, "{pod}");
    }
    addresses(world.come(pods("second")).await);
    rate(
        "ENIs given to another pod, with a second of cooling",
        enis,
        began,
    );
    assert_eq!(world.changes(), before, "no ENI was made or taken away");
    world.agree().await;
}
