//! What somebody does behind Berth's back is seen, said, and not made worse.

use crate::periods;
use crate::pods::addresses;
use crate::world::{World, now_ms};
use berth_cloud_sim::Simulator;
use berth_proto::v1;
use std::collections::BTreeSet;

/// Promise: an ENI of this cluster that no row knows, an address taken off one of ours and one put onto it are all said, each
/// with what is safe to do; what is as it should be is not; and no orphan so young is touched.
#[tokio::test(flavor = "multi_thread")]
async fn what_is_otherwise_there_is_said() {
    let world = World::with_periods(1, "ecs.g7.4xlarge", "shared", periods::FREQUENT_AUDITS).await;
    // Lists have as many pages as ENIs.
    world
        .cloud
        .with(|cloud| cloud.setup().limits.enis_per_page = 1);
    addresses(world.come((0..5).map(|n| (1, format!("pod-{n}")))).await);
    world.agree().await;
    let enis = world.enis().await;
    let eni = &enis[0];
    let cluster = world.cloud.with(|cloud| {
        let ours = cloud.enis().find(|one| one.id == eni.id);
        ours.expect("there").tags["berth-cluster"].clone()
    });
    let orphan = world.stranger(
        "CreateNetworkInterface",
        &[
            ("VSwitchId", "vsw-i"),
            ("SecurityGroupId", "sg-machines"),
            ("PrimaryIpAddress", "10.1.9.9"),
            ("Tag.1.Key", "berth-cluster"),
            ("Tag.1.Value", &cluster),
        ],
    );
    let orphan = orphan["NetworkInterfaceId"]
        .as_str()
        .expect("an id")
        .to_owned();
    let taken = eni
        .addresses
        .iter()
        .find(|at| **at != eni.primary)
        .expect("five");
    let on = |address| {
        [
            ("NetworkInterfaceId", eni.id.as_str()),
            ("PrivateIpAddress.1", address),
        ]
    };
    world.stranger("AssignPrivateIpAddresses", &on("10.1.8.8"));
    // Otherwise Berth would put the missing address back before the test has seen the report.
    world.cloud.with(|cloud| {
        cloud
            .setup()
            .faults
            .denied
            .insert("AssignPrivateIpAddresses".into())
    });
    world.stranger("UnassignPrivateIpAddresses", &on(taken));
    let wanted = BTreeSet::from([
        ("orphan".to_owned(), orphan.clone(), String::new()),
        ("missing".to_owned(), eni.id.clone(), taken.clone()),
        ("extra".to_owned(), eni.id.clone(), "10.1.8.8".to_owned()),
    ]);
    world
        .until("all three are said, and nothing else", async || {
            let compared = world.client.compare_cloud(v1::CompareCloudRequest {}).await;
            let compared = compared.expect("the leader answers");
            let found = compared.differences.into_iter().map(|one| {
                assert!(!one.repair.is_empty());
                (one.kind, one.eni, one.address)
            });
            found.collect::<BTreeSet<_>>() == wanted
        })
        .await;
    assert!(world.in_cloud().contains_key(&orphan), "it is left alone");
}

/// Promise: onto an ENI that somebody has deleted in the cloud nothing new comes, its warm addresses are nobody's, and it is forgotten
/// with its last pod.
#[tokio::test(flavor = "multi_thread")]
async fn an_eni_that_vanished_is_given_up() {
    let world = World::with_periods(1, "ecs.g7.4xlarge", "shared", periods::FREQUENT_AUDITS).await;
    addresses(world.come((0..5).map(|n| (1, format!("pod-{n}")))).await);
    world.settle().await;
    let vanished = world.enis().await.remove(0).id;
    let on = [("NetworkInterfaceId", vanished.as_str())];
    let from = [on[0], ("InstanceId", "i-1")];
    world.stranger("DetachNetworkInterface", &from);
    let is_off = || {
        let status = |cloud: &mut Simulator| {
            cloud.settle(now_ms());
            let mut enis = cloud.enis();
            enis.any(|eni| eni.id == vanished && eni.instance.is_none())
        };
        world.cloud.with(status)
    };
    world.until("it is detached", async || is_off()).await;
    world.stranger("DeleteNetworkInterface", &on);
    world
        .until("it is missed", async || {
            let compared = world.client.compare_cloud(v1::CompareCloudRequest {}).await;
            let differences = compared.expect("the leader answers").differences;
            differences
                .iter()
                .any(|one| (one.kind.as_str(), &one.eni) == ("vanished", &vanished))
        })
        .await;
    let answers = world.come((10..15).map(|n| (1, format!("pod-{n}")))).await;
    for (pod, answer) in &answers {
        assert_ne!(answer.addresses[0].eni, vanished, "{pod}");
    }
    for n in 0..5 {
        let del = World::del(1, &format!("pod-{n}"));
        world.client.release(del).await.expect("released");
    }
    let is_forgotten = async || world.enis().await.iter().all(|eni| eni.id != vanished);
    world.until("it is forgotten", is_forgotten).await;
    world.agree().await;
}
