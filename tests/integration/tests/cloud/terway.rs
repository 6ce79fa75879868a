//! The servers' part of an import from Terway, for pods with their own vSwitches and security groups.

use crate::scheduling::{rule, small_world};
use crate::world::{World, name};
use berth_proto::v1;

fn request(pods: &[&str]) -> v1::ImportEnisRequest {
    let pod = |app: &&str| v1::PodFact {
        namespace: "shop".into(),
        name: (*app).into(),
        labels: [("app".into(), (*app).into())].into(),
        ..Default::default()
    };
    let member = v1::SetPodNetworkingRequest {
        eni_type: "trunk".into(),
        ..rule("member", "", "")
    };
    v1::ImportEnisRequest {
        dry_run: true,
        cluster: "default".into(),
        node: Some(v1::ImportedNode {
            name: name(1),
            instance: "i-1".into(),
            pool: "web".into(),
            ..Default::default()
        }),
        planned_vswitches: ["vsw-i", "vsw-j", "vsw-5"].map(Into::into).into(),
        context: Some(v1::ImportContextRequest {
            pools: vec![World::pool(&["vsw-i"], "exclusive")],
            rules: vec![
                rule("db", "vsw-5", "sg-db"),
                rule("far", "vsw-j", ""),
                member,
            ],
            pods: pods.iter().map(pod).collect(),
            ..Default::default()
        }),
        fixed: Vec::new(),
    }
}

/// Promise: before any vSwitch, pool or rule exists, a dry run lists each pod that could not start again, and no other. A running pod's
/// fixed address keeps its ENI's security groups, though no rule has them.
#[tokio::test(flavor = "multi_thread")]
async fn pods_that_could_not_start_again_are_listed() {
    let world = small_world().await;
    let client = &world.client;
    let tried = client
        .import_enis(request(&["db", "far", "member", "web"]))
        .await
        .expect("tried");
    let [far, member] = &tried.conflicts[..] else {
        panic!("{tried:?}")
    };
    assert!(far.contains("shop/far") && far.contains("vsw-j"), "{far}");
    assert!(member.contains("shop/member"), "{member}");

    let address = "10.9.5.50";
    let made = world.stranger(
        "CreateNetworkInterface",
        &[
            ("VSwitchId", "vsw-5"),
            ("SecurityGroupIds.1", "sg-db"),
            ("PrimaryIpAddress", address),
        ],
    );
    let eni = made["NetworkInterfaceId"].as_str().expect("an id");
    let mut import = request(&["pay"]);
    import.fixed.push(v1::FixedAddress {
        namespace: "shop".into(),
        pod: "pay".into(),
        addresses: vec![address.into()],
        policy: "never".into(),
        eni: eni.into(),
    });
    // Detached, it needs a node that will be imported before it.
    let mut detached = import.clone();
    let node = detached.node.take();
    for (nodes, conflicts) in [(Vec::new(), 1), (Vec::from_iter(node), 0)] {
        detached.context.get_or_insert_default().nodes = nodes;
        let tried = client.import_enis(detached.clone()).await.expect("tried");
        assert_eq!(tried.conflicts.len(), conflicts, "{tried:?}");
    }

    world.stranger(
        "AttachNetworkInterface",
        &[("NetworkInterfaceId", eni), ("InstanceId", "i-1")],
    );
    for id in ["vsw-i", "vsw-5"] {
        world.vswitch(id, "", "", id).await;
    }
    client
        .set_node_pool(World::pool(&["vsw-i"], "exclusive"))
        .await
        .expect("set");
    let add = World::add(1, "pay");
    let sandbox = v1::TerwaySandbox {
        attachment: add.attachment,
        pod: add.pod,
        addresses: vec![address.into()],
        has_veth: false,
    };
    let report = v1::TerwayReport {
        node: name(1),
        boot_id: add.boot_id,
        sandboxes: vec![sandbox],
        ..Default::default()
    };
    client.report_terway(report).await.expect("reported");
    import.dry_run = false;
    let done = client.import_enis(import).await.expect("imported");
    assert!(done.applied, "{done:?}");
    let claims = client
        .list_claims(Default::default())
        .await
        .expect("listed")
        .claims;
    assert_eq!(claims[0].security_groups, ["sg-db"]);
}
