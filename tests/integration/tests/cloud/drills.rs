//! A restored ledger beside the ENIs of its original, and one that an older release has broken.

use crate::periods::FREQUENT_AUDITS;
use crate::restores::report;
use crate::statics::{Life, TYPE};
use crate::world::{World, region};
use berth_testkit::berthctl;
use serde_json::Value;
use std::path::Path;

fn run(world: &World, line: &str) -> Value {
    berthctl::run(&world.cluster.endpoints(), line)
}

async fn restore(world: World, backup: &Path, folder: &Path) -> World {
    let data = folder.join("data");
    let [from, into] = [backup, &data].map(|path| path.to_str().expect("plain"));
    let words = [
        "snapshot",
        "restore",
        from,
        "--into",
        into,
        "--reason",
        "drill",
        "--no-unknown-nodes",
    ];
    berthctl::call(&world.cluster.endpoints(), &words).good();
    world.restored(&data).await
}

/// A copy in which worker-2 is removed, although its instance still runs with a static pod's ENI.
async fn drill(mode: &str, folder: &Path) -> (World, String) {
    let world = World::with_periods(3, TYPE, mode, FREQUENT_AUDITS).await;
    let given = Life::first("db-0", 2).begin(&world.client).await;
    world.until_quiet().await;
    let backup = folder.join("backup");
    berthctl::call(
        &world.cluster.endpoints(),
        &[
            "snapshot",
            "save",
            backup.to_str().expect("plain"),
            "--timeout=100s",
        ],
    )
    .good();
    let world = restore(world, &backup, folder).await;
    let before = world.changes();
    run(&world, "node remove worker-2 --confirmed-dead");
    run(&world, "recover confirm --node worker-3 --reason drill");
    world.client.node_report(report(&[])).await.expect("taken");
    world.until_refused(3, "web-0", "recover take-over").await;
    let is_named = async || {
        berthctl::warnings(&world.cluster.endpoints())
            .iter()
            .any(|text| text.contains("carry its ENIs (i-2)"))
    };
    world.until("a warning names the instance", is_named).await;
    assert_eq!(world.changes(), before, "{mode}");
    (world, given.addresses[0].eni.clone())
}

fn instance_of(world: &World, id: &str) -> Option<String> {
    world.cloud.with(|cloud| {
        cloud
            .enis()
            .find(|eni| eni.id == id)
            .expect("kept")
            .instance
            .clone()
    })
}

/// Promise: a copy changes no ENI of a running instance that has not reported, whatever is confirmed or removed, but serves the nodes
/// that have. The controls: it does once the instance has stopped, or after `recover take-over`.
#[tokio::test(flavor = "multi_thread")]
async fn a_drill_changes_nothing() {
    let story = async |mode| {
        let folder = tempfile::tempdir().expect("a folder");
        let (world, eni) = drill(mode, folder.path()).await;
        world.come([(1, "web-1".to_owned())]).await;
        assert_eq!(instance_of(&world, &eni).as_deref(), Some("i-2"));
        if mode == "shared" {
            world
                .cloud
                .with(|cloud| cloud.setup().instances[1].status = "Stopped".into());
        } else {
            run(&world, "recover take-over --original-is-gone");
        }
        world
            .until("the ENI is detached", async || {
                instance_of(&world, &eni).is_none()
            })
            .await;
    };
    tokio::join!(story("shared"), story("exclusive"));
}

/// Promise: even after a take-over, an ENI is detached only from the instance that its row names. The test above is the control.
#[tokio::test(flavor = "multi_thread")]
async fn another_instance_keeps_the_eni() {
    let folder = tempfile::tempdir().expect("a folder");
    let (world, eni) = drill("exclusive", folder.path()).await;
    world.stranger(
        "DetachNetworkInterface",
        &[("NetworkInterfaceId", &eni), ("InstanceId", "i-2")],
    );
    world
        .until("it has left", async || instance_of(&world, &eni).is_none())
        .await;
    world.stranger(
        "AttachNetworkInterface",
        &[("NetworkInterfaceId", &eni), ("InstanceId", "i-3")],
    );
    run(&world, "recover take-over --original-is-gone");
    let waits = async || {
        run(&world, "cloud status")
            .to_string()
            .contains("attached to another instance")
    };
    world.until("the job says why it waits", waits).await;
    assert_eq!(instance_of(&world, &eni).as_deref(), Some("i-3"));
}

/// Promise: a backup in which 0.6.0 has deleted a vSwitch under an ENI is restored. `check` and `snapshot save` tell of it until the repair.
#[tokio::test(flavor = "multi_thread")]
async fn a_broken_backup_is_restored_and_repaired() {
    let folder = tempfile::tempdir().expect("a folder");
    let backup = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/golden/0.6.0-eni-without-vswitch.snapshot");
    let world = restore(World::start(region(2, TYPE)).await, &backup, folder.path()).await;
    let endpoints = world.cluster.endpoints();
    let told = |name: &str| {
        let file = folder.path().join(name);
        let saved = berthctl::call(
            &endpoints,
            &[
                "snapshot",
                "save",
                file.to_str().expect("plain"),
                "--timeout=100s",
            ],
        );
        assert_eq!(saved.exit, 0, "{}", saved.stderr);
        [saved.stderr, berthctl::findings(&endpoints).concat()].map(|text| text.contains("A20"))
    };
    assert_eq!(told("before"), [true, true]);
    for node in ["worker-1", "worker-2"] {
        run(
            &world,
            &format!("recover confirm --node {node} --reason drill"),
        );
    }
    run(&world, "check --repair");
    assert_eq!(told("after"), [false, false]);
}
