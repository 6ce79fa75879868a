//! What a pod costs in calls of the cloud, beside what Terway makes for the same (its source, read; Berth's own are counted by the
//! simulated cloud). Looks are counted too. `cargo test -p berth-integration --test cloud calls -- --nocapture` prints the table.

use crate::periods;
use crate::pods::addresses;
use crate::policies::ruled;
use crate::statics::{Life, claim};
use crate::world::{World, region};
use berth_proto::v1;

const TYPE: &str = "ecs.g7.4xlarge";
/// One of which it is known that it can have a trunk.
const TRUNK_TYPE: &str = "ecs.g7.xlarge";
/// Berth looks three seconds after its call, and two after the answer at the earliest. So this attach has ended by then, however late a
/// busy machine delivers the call. The simulation's `cold` counts the calls for an attach of three seconds, on virtual time.
const ATTACH_MS: u64 = 2_000;

/// One row: what for, what Berth called, the fewest that Terway calls.
struct Row(&'static str, u64, u64);

/// Calls from one moment to another, once nothing is under way.
async fn counted<R>(world: &World, work: impl Future<Output = R>) -> u64 {
    let [changes, looks] = counted_apart(world, work).await;
    changes + looks
}

/// The same: those that change something, and looks.
async fn counted_apart<R>(world: &World, work: impl Future<Output = R>) -> [u64; 2] {
    let sums = || {
        let mut sums = [0, 0];
        for (action, count) in world.calls() {
            sums[usize::from(crate::world::only_looks(&action))] += count;
        }
        sums
    };
    world.until_quiet().await;
    let before = sums();
    work.await;
    world.settle().await;
    let after = sums();
    [after[0] - before[0], after[1] - before[1]]
}

fn shown(rows: &[Row]) {
    println!(
        "{:<58} {:>6} {:>7}",
        "calls of the cloud for", "Berth", "Terway"
    );
    for Row(what, berth, terway) in rows {
        println!("{what:<58} {berth:>6} {terway:>6}+");
    }
}

/// So many pods come to a node.
async fn come(world: &World, node: usize, name: &str, count: usize) {
    let pods = (0..count).map(|n| (node, format!("{name}-{n}")));
    addresses(world.come(pods).await);
}

/// The third node, in a pool of its own of this mode.
async fn third(world: &World, instance_type: &str, mode: &str) {
    let pool = v1::SetNodePoolRequest {
        name: "third".into(),
        ..World::pool(&["pods"], mode)
    };
    world.client.set_node_pool(pool).await.expect("set");
    let third = v1::RegisterNodeRequest {
        name: "worker-3".into(),
        zone: "cn-hangzhou-i".into(),
        identity: "i-3".into(),
        instance_type: instance_type.into(),
        pool: "third".into(),
        ..v1::RegisterNodeRequest::default()
    };
    world.client.register_node(third).await.expect("registered");
}

/// Promise: no kind of pod costs more calls than Terway makes at least for it, looks included.
#[tokio::test(flavor = "multi_thread")]
async fn calls_for_each_kind_of_pod() {
    let mut setup = region(3, TYPE);
    setup.times.attach_ms = ATTACH_MS;
    let world = World::start_with(setup, 1, &periods::for_bursts()).await;
    world.furnish(2, TYPE, "shared").await;
    third(&world, TYPE, "exclusive").await;
    let new = counted(&world, come(&world, 1, "first", 1)).await;
    let miss = counted(&world, come(&world, 1, "second", 1)).await;
    let ten = counted(&world, come(&world, 1, "ten", 10)).await;
    let end = World::del(1, "second-0");
    world.client.release(end).await.expect("released");
    // Its address rests for a second.
    world
        .until("it is warm", async || {
            let counts = world.counts().await;
            counts.idle == "1"
        })
        .await;
    let hit = counted(&world, come(&world, 1, "third", 1)).await;
    let single = counted(&world, come(&world, 3, "single", 1)).await;
    let remove = v1::RemoveNodeRequest {
        name: "worker-3".into(),
        confirmed_dead: true,
        ..v1::RemoveNodeRequest::default()
    };
    let ended = counted(&world, async {
        world.client.remove_node(remove).await.expect("removed");
        world
            .until("its ENI is gone", async || world.in_cloud().len() == 1)
            .await;
    })
    .await;
    let rows = [
        Row("a pod on a shared ENI, an address warm", hit, 0),
        Row("a pod on a shared ENI, none warm", miss, 1),
        Row("ten pods on a shared ENI, none warm", ten, 1),
        Row("a pod on a new shared ENI", new, 3),
        Row("a pod with an ENI of its own", single, 3),
        Row("an ENI of a pod's own that goes", ended, 4),
    ];
    shown(&rows);
    for Row(what, berth, terway) in rows {
        assert!(
            berth <= terway,
            "{what}: {berth} calls, Terway makes {terway}"
        );
    }
    world.agree().await;
}

/// Promise: a pod on a trunk costs no more calls than Terway makes at least for it, looks included; a pod that keeps its address and ENI on another node
/// no more that change something. Looks at its ENI are many: until one shows it there the pod is without any address.
#[tokio::test(flavor = "multi_thread")]
async fn calls_on_trunks_and_for_moves() {
    let mut setup = region(3, TYPE);
    setup.times.attach_ms = ATTACH_MS;
    setup.instances[2].instance_type = TRUNK_TYPE.into();
    let world = World::start_with(setup, 1, periods::NO_ROUNDS).await;
    world.furnish(2, TYPE, "exclusive").await;
    third(&world, TRUNK_TYPE, "shared+trunk").await;
    let _facts = ruled(&world, "alone-0", |rule| rule.eni_type = "trunk".into()).await;
    let fixed = world.client.create_claim(claim("db-0", ""));
    fixed.await.expect("made");
    // The trunk is made for another pod, and the fixed one has lived before.
    let old = Life::first("db-0", 1);
    tokio::join!(come(&world, 3, "beside", 1), old.begin(&world.client));
    world.settle().await;

    let alone = counted(&world, come(&world, 3, "alone", 1)).await;
    let enis = world.enis().await;
    assert!(enis.iter().any(|eni| eni.kind == "member"), "{enis:?}");
    old.end(&world.client).await;
    let new = old.next(2);
    let [moved, looks] = counted_apart(&world, new.begin(&world.client)).await;
    let rows = [
        Row("a pod with an ENI of its own on a trunk", alone, 3),
        Row("a fixed pod on another node, looks not counted", moved, 2),
    ];
    shown(&rows);
    println!("{looks} looks at the fixed pod's ENI");
    for Row(what, berth, terway) in rows {
        assert!(
            berth <= terway,
            "{what}: {berth} calls, Terway makes {terway}"
        );
    }
    world.agree().await;
}
