//! `berthctl cloud release`

use crate::drift::{eni_of, others_eni, quick};
use crate::statics::{Life, claim};
use crate::world::{World, name};
use berth_proto::v1;
use berth_testkit::berthctl::{self, Answer};

const TYPE: &str = "ecs.g7.xlarge";

/// Whether it succeeded, and all that it printed.
fn release(world: &World, flag: &str) -> (bool, String) {
    let mut command = berthctl::command(&world.cluster.endpoints());
    command.args(["cloud", "release", "--wait=2m", "--timeout=100s", flag]);
    let answer = tokio::task::block_in_place(|| Answer::of(&mut command));
    (answer.exit == 0, answer.stdout + &answer.stderr)
}

/// A node with a trunk and warm addresses, and an exclusive one.
async fn two_pools() -> World {
    let world = World::start(quick(2, TYPE)).await;
    world.furnish(1, TYPE, "shared+trunk").await;
    for (name, mode) in [("web", "shared+trunk"), ("own", "exclusive")] {
        let pool = v1::SetNodePoolRequest {
            name: name.into(),
            min_idle: 1,
            ..World::pool(&["pods"], mode)
        };
        world.client.set_node_pool(pool).await.expect("set");
    }
    let node = v1::RegisterNodeRequest {
        name: name(2),
        zone: "cn-hangzhou-i".into(),
        identity: "i-2".into(),
        instance_type: TYPE.into(),
        pool: "own".into(),
        allow_few_pods: true,
        ..Default::default()
    };
    world.client.register_node(node).await.expect("registered");
    world
}

/// Promise: a release needs a confirmation and no pods. It deletes warm, trunk, kept and orphaned ENIs, but not that of a cluster with
/// the same id, and can be repeated and undone.
#[tokio::test(flavor = "multi_thread")]
async fn all_enis_are_returned() {
    let world = two_pools().await;
    world
        .client
        .create_claim(claim("db-0", ""))
        .await
        .expect("made");
    let (web, db) = (Life::first("web", 1), Life::first("db-0", 2));
    let (_, first) = tokio::join!(web.begin(&world.client), db.begin(&world.client));
    let owner = eni_of(&world, &first).tags["berth-cluster"].clone();
    others_eni(&world, &owner);
    let twins = others_eni(&world, owner.rsplit_once('.').expect("a uid").0);
    let remove = v1::RemoveNodeRequest {
        name: name(2),
        confirmed_dead: true,
        ..Default::default()
    };
    world.client.remove_node(remove).await.expect("removed");

    let (is_done, text) = release(&world, "--yes");
    assert!(!is_done && text.contains("shop/web on worker-1"), "{text}");
    world
        .client
        .release_cloud(Default::default())
        .await
        .expect_err("the servers refuse too");
    web.end(&world.client).await;
    let (is_done, text) = release(&world, "--reason=unconfirmed");
    assert!(
        !is_done && text.contains("--yes") && text.contains("db-0"),
        "{text}"
    );
    for _ in 0..2 {
        let (is_done, text) = release(&world, "--yes");
        assert!(is_done && text.contains("--undo"), "{text}");
        assert_eq!(Vec::from_iter(world.in_cloud().keys()), [&twins]);
    }
    world.until_refused(1, "late", "--undo").await;
    assert!(release(&world, "--undo").0);
    let again = db.next(1).begin(&world.client).await;
    assert_eq!(again.addresses[0].address, first.addresses[0].address);
}
