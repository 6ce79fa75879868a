//! A cluster that is restored has another id, and its ENIs have the old one in their tags.

use crate::drift::{differences, eni_of};
use crate::periods;
use crate::pods::addresses;
use crate::statics::claim;
use crate::world::{World, name};
use berth_proto::v1;
use berth_testkit::berthctl;
use std::collections::BTreeSet;

/// What a node says of pods that live there.
pub fn report(live: &[(String, v1::AllocateResponse)]) -> v1::NodeReportRequest {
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
        ..Default::default()
    }
}

/// A detached ENI with this tag and address.
fn detached(world: &World, owner: &str, address: &str) -> String {
    let parameters = [
        ("VSwitchId", "vsw-i"),
        ("SecurityGroupId", "sg-machines"),
        ("PrimaryIpAddress", address),
        ("Tag.1.Key", "berth-cluster"),
        ("Tag.1.Value", owner),
    ];
    let answer = world.stranger("CreateNetworkInterface", &parameters);
    answer["NetworkInterfaceId"]
        .as_str()
        .expect("an id")
        .to_owned()
}

/// Promise: after a restore, the ENIs and addresses that came after the backup are adopted with their pods, and new pods get addresses.
/// Detached ENIs are listed and their addresses withheld, until a command adopts or deletes them.
#[tokio::test(flavor = "multi_thread")]
async fn enis_outlive_a_restore() {
    let periods = format!("{},inventory=3000", periods::FREQUENT_AUDITS);
    let world = World::with_periods(1, "ecs.g7.4xlarge", "shared", &periods).await;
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
    let owner = eni_of(&world, &live[0].1).tags["berth-cluster"].clone();
    let lost = detached(&world, &owner, "10.1.9.9");
    let id = owner.rsplit_once('.').expect("a uid").0;
    let earlier = detached(&world, &format!("{id}.0123456789abcdef"), "10.1.9.8");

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
    let listed = async |wanted: &[(&str, &String)]| {
        let found = differences(&world).await;
        found
            .iter()
            .map(|(kind, eni)| (kind.as_str(), eni))
            .eq(wanted.iter().copied())
    };
    let both = [("orphan", &lost), ("unowned", &earlier)];
    world
        .until("only the detached ENIs are listed", async || {
            listed(&both).await
        })
        .await;
    let pods: u32 = world.enis().await.iter().map(|eni| eni.bound).sum();
    assert_eq!(pods, 60);
    let claimed = async || world.client.create_claim(claim("db-0", "10.1.9.8")).await;
    claimed().await.expect_err("the address is withheld");

    let endpoints = world.cluster.endpoints();
    let eni =
        |verb: &str, id: &str| berthctl::call(&endpoints, &["eni", verb, id, "--timeout=100s"]);
    assert!(eni("adopt", "eni-typo").refused().contains("check --cloud"));
    assert!(
        eni("delete", later.first().expect("one"))
            .refused()
            .contains("in the ledger")
    );
    assert_eq!(eni("adopt", &lost).good()["state"], "kept");
    eni("delete", &earlier).good();
    world
        .until("it is deleted", async || {
            !world.in_cloud().contains_key(&earlier)
        })
        .await;
    world
        .until("nothing is listed", async || listed(&[]).await)
        .await;
    // The next comparison with the cloud frees the address.
    world
        .until("the address is free", async || claimed().await.is_ok())
        .await;
    world.agree().await;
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
