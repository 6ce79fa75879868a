//! A cluster that is restored has another id, and its ENIs have the old one in their tags.

use crate::periods;
use crate::pods::addresses;
use crate::world::{World, name};
use berth_proto::v1;
use berth_testkit::berthctl;
use std::collections::BTreeSet;

/// What a node says of pods that live there.
fn report(live: &[(String, v1::AllocateResponse)]) -> v1::NodeReportRequest {
    let live = live.iter().map(|(pod, answer)| {
        let add = World::add(1, pod);
        v1::LiveSandbox {
            attachment: add.attachment,
            pod: add.pod,
            invoked_at_ms: add.invoked_at_ms,
            eni: answer.addresses[0].eni.clone(),
            addresses: answer
                .addresses
                .iter()
                .map(|at| at.address.clone())
                .collect(),
            ..Default::default()
        }
    });
    v1::NodeReportRequest {
        node: name(1),
        identity: "i-1".into(),
        boot_id: "boot-1".into(),
        live: live.collect(),
        endpoint: None,
    }
}

/// Promise: after a restore the ENIs that the backup knows are Berth's as before, those that came after it are said and left to the
/// pods on them, and new pods get addresses.
#[tokio::test(flavor = "multi_thread")]
async fn enis_outlive_a_restore() {
    let world = World::with_periods(1, "ecs.g7.4xlarge", "shared", periods::FREQUENT_AUDITS).await;
    let mut live = world.come((0..25).map(|n| (1, format!("pod-{n}")))).await;
    world.settle().await;
    let known: BTreeSet<String> = world.in_cloud().into_keys().collect();
    let folder = tempfile::tempdir().expect("a folder");
    let path = |name: &str| folder.path().join(name).display().to_string();
    let (file, data) = (path("backup"), path("data"));
    let endpoints = world.cluster.endpoints();
    berthctl::call(&endpoints, &["snapshot", "save", &file, "--timeout=100s"]).good();
    live.extend(world.come((25..60).map(|n| (1, format!("pod-{n}")))).await);
    world.settle().await;
    let enis: BTreeSet<String> = world.in_cloud().into_keys().collect();
    let later: BTreeSet<String> = enis.difference(&known).cloned().collect();
    assert!(!later.is_empty(), "60 pods need more ENIs than 25");
    addresses(live.clone());

    let restore = [
        "snapshot", "restore", &file, "--into", &data, "--reason", "a drill",
    ];
    berthctl::call(&endpoints, &restore).good();
    let world = world.restored(data.as_ref()).await;
    let taken = world
        .client
        .node_report(report(&live))
        .await
        .expect("taken");
    assert_eq!(taken.strays, 0);
    berthctl::run(
        &world.cluster.endpoints(),
        "recover confirm --unknown-nodes --reason drill",
    );
    world
        .until("the cloud is compared", async || {
            let compared = world.client.compare_cloud(v1::CompareCloudRequest {}).await;
            let compared = compared.expect("the leader answers");
            let kinds = compared.differences.iter();
            let said: BTreeSet<(&str, String)> = kinds
                .map(|one| (one.kind.as_str(), one.eni.clone()))
                .collect();
            let wanted = later.iter().map(|eni| ("orphan", eni.clone()));
            compared.looked && wanted.collect::<BTreeSet<_>>().is_subset(&said) && {
                let strange = said
                    .iter()
                    .find(|(kind, _)| *kind == "untagged" || *kind == "vanished");
                assert_eq!(strange, None);
                true
            }
        })
        .await;
    let fresh = world.come((60..70).map(|n| (1, format!("pod-{n}")))).await;
    let held: BTreeSet<&str> = live
        .iter()
        .flat_map(|(_, answer)| &answer.addresses)
        .map(|at| at.address.as_str())
        .collect();
    for (pod, answer) in &fresh {
        let is_new = answer
            .addresses
            .iter()
            .all(|at| !held.contains(at.address.as_str()));
        assert!(is_new, "{pod}: {answer:?}");
    }
    let there: BTreeSet<String> = world.in_cloud().into_keys().collect();
    assert!(enis.is_subset(&there), "none is touched");
}
