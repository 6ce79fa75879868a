//! An installation that names only its vSwitches' ids: the cloud says the rest, and what contradicts it is refused.

use crate::kubernetes::{Install, POOL, TYPE, by_id, node};
use crate::pods::addresses;
use crate::world::{World, region};
use berth_client::Error;
use berth_cloud_sim::Chances;
use berth_cloud_sim::setup::{Setup, VSwitch};
use berth_proto::v1;
use berth_proto::v1::facts_report::Report;
use std::fmt::Debug;

pub fn outage() -> Chances {
    Chances {
        error_before: 1_000,
        ..Chances::default()
    }
}

#[track_caller]
fn assert_refused(answer: Result<impl Debug, Error>, words: &str) {
    let said = answer.expect_err(words).to_string();
    assert!(said.contains(words), "{said}");
}

/// With "vsw-other", which is in another VPC and has no IPv6.
fn two_vpcs(machines: usize) -> Setup {
    let mut setup = region(machines, TYPE);
    setup.vswitches.push(VSwitch {
        id: "vsw-other".into(),
        vpc: "vpc-other".into(),
        zone: "cn-hangzhou-i".into(),
        cidr: "10.7.0.0/24".parse().expect("a cidr"),
        ipv6_cidr: None,
    });
    setup
}

fn declared(id: &str, [zone, ipv4, ipv6]: [&str; 3]) -> v1::CreateVSwitchRequest {
    v1::CreateVSwitchRequest {
        zone: zone.into(),
        ipv4_cidr: ipv4.into(),
        ipv6_cidr: ipv6.into(),
        ..by_id(id, id)
    }
}

/// Promise: a vSwitch needs only its id, and has IPv6 only on request. The region comes from the metadata, which a restart does not need.
#[tokio::test(flavor = "multi_thread")]
async fn a_vswitch_needs_only_its_id() {
    let Install {
        mut world,
        metadata,
        ..
    } = Install::start(region(0, TYPE), "").await;
    let made = world
        .client
        .create_vswitch(by_id("pods", "vsw-i"))
        .await
        .expect("created");
    assert_eq!(
        [made.zone, made.ipv4_cidr, made.ipv6_cidr, made.network_kind],
        ["cn-hangzhou-i", "10.1.0.0/20", "", "vpc"]
    );
    metadata.abort();
    metadata.await.expect_err("stopped");
    let member = &mut world.cluster.members()[0];
    member.kill().expect("killed");
    member.restart().expect("started");
    let dual = world
        .client
        .create_vswitch(declared("vsw-j", ["", "", "auto"]))
        .await;
    assert_eq!(dual.expect("created").ipv6_cidr, "2408:4005:300:2::/64");
}

/// Promise: a vSwitch or pool that contradicts the cloud is refused with the remedy, and nothing is created. A full declaration works
/// during an outage.
#[tokio::test(flavor = "multi_thread")]
async fn what_contradicts_the_cloud_is_refused() {
    let install = Install::start(two_vpcs(1), "").await;
    let (world, client) = (&install.world, &install.world.client);
    install.pool("web", "shared").await;
    for (id, values, words) in [
        ("vsw-typo", ["", "", ""], "has no vSwitch vsw-typo"),
        ("vsw-j", ["cn-hangzhou-i", "", ""], "in zone cn-hangzhou-j"),
        ("vsw-j", ["", "10.2.0.0/24", ""], "has 10.2.0.0/20"),
        ("vsw-j", ["", "", "fd00::/64"], "has 2408:4005:300:2::/64"),
        ("vsw-other", ["", "", "auto"], "enable IPv6"),
        ("vsw-other", ["", "", ""], "vSwitch pods is in vpc-built-in"),
    ] {
        assert_refused(client.create_vswitch(declared(id, values)).await, words);
    }
    install.report(Report::Node(node(1, &[]))).await;
    assert_refused(
        client.create_vswitch(by_id("other", "vsw-other")).await,
        "the nodes are in vpc-built-in",
    );
    let narrowed = v1::SetVSwitchRequest {
        name: "pods".into(),
        ipv4_cidr: "10.1.0.0/24".into(),
        ..Default::default()
    };
    assert_refused(client.set_vswitch(narrowed).await, "has 10.1.0.0/20");
    for group in ["sg-typo", "sg-elsewhere"] {
        let pool = v1::SetNodePoolRequest {
            security_groups: vec![group.into()],
            ..World::pool(&["pods"], "shared")
        };
        assert_refused(client.set_node_pool(pool).await, group);
    }
    world
        .cloud
        .with(|cloud| cloud.setup().keys[0].rights = Some([].into()));
    assert_refused(
        client.create_vswitch(by_id("far", "vsw-j")).await,
        "RAM policy",
    );
    let listed = client.list_vswitches(Default::default()).await;
    assert_eq!(listed.expect("listed").vswitches.len(), 1);

    world
        .cloud
        .with(|cloud| cloud.setup().keys[0].rights = None);
    world.faults(Some(outage()));
    let full = declared("vsw-j", ["cn-hangzhou-j", "10.2.0.0/20", ""]);
    client.create_vswitch(full).await.expect("created");
}

/// Promise: a Node without labels and providerID waits for the default pool, and joins it as the instance with its address. Its ENIs get
/// that instance's security groups, and so do those of a node that is registered by hand.
#[tokio::test(flavor = "multi_thread")]
async fn a_bare_node_joins_the_default_pool() {
    let mut setup = region(2, TYPE);
    setup.instances[1].security_group = "sg-built-in".into();
    let install = Install::start(setup, "web").await;
    let world = &install.world;
    let enis = world.stranger("DescribeNetworkInterfaces", &[("InstanceId", "i-1")]);
    let address = &enis["NetworkInterfaceSets"]["NetworkInterfaceSet"][0]["PrivateIpAddress"];
    let bare = v1::NodeFact {
        provider_id: String::new(),
        addresses: vec![address.as_str().expect("an address").into()],
        ..node(1, &[])
    };
    assert_refused(
        install.join(bare.clone()).await,
        "waits for the default pool",
    );
    install.pool("web", "shared").await;
    world
        .until("it joins", async || {
            install.join(bare.clone()).await.is_ok()
        })
        .await;
    let row = install.row(1).await;
    assert_eq!(
        [row.pool, row.identity, row.zone, row.instance_type],
        ["web", "i-1", "cn-hangzhou-i", TYPE]
    );
    world.node(2, TYPE).await;
    addresses(world.come([(1, "a".to_owned()), (2, "b".to_owned())]).await);
    for eni in world.enis().await {
        let group = if eni.node == "worker-1" {
            "sg-machines"
        } else {
            "sg-built-in"
        };
        assert_eq!(eni.security_groups, [group]);
    }
    world.agree().await;
}

/// Promise: with the servers' option, a small node joins and serves a pod. The next test has its refusal without.
#[tokio::test(flavor = "multi_thread")]
async fn a_small_node_joins_if_that_is_allowed() {
    let setup = berth_testkit::process::Setup::default().variable("BERTH_ALLOW_FEW_PODS", "true");
    let install = Install::start_with(region(1, "ecs.g6.large"), setup).await;
    install.pool("web", "shared").await;
    let joins = async || install.join(node(1, &[(POOL, "web")])).await.is_ok();
    install.world.until("it joins", joins).await;
    addresses(install.world.come([(1, "a".to_owned())]).await);
}

/// Promise: a node whose pods would have no network gets no session, and is told why. Nothing is created for it.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_a_network_is_refused() {
    let mut setup = two_vpcs(4);
    setup.instances[1].vswitch = "vsw-j".into();
    setup.instances[2].vswitch = "vsw-other".into();
    setup.instances[2].security_group = "sg-elsewhere".into();
    setup.instances[3].instance_type = "ecs.g6.large".into();
    let install = Install::start(setup, "").await;
    install.pool("web", "shared").await;
    let web = [(POOL, "web")];
    let unknown = v1::NodeFact {
        provider_id: String::new(),
        addresses: vec!["192.0.2.1".into()],
        ..node(1, &web)
    };
    for (node, words) in [
        (node(1, &[]), "kubectl label node worker-1 berth.io/pool"),
        (node(1, &[(POOL, "wbe")]), "existing pools: web"),
        (unknown, "kubectl patch node worker-1"),
        (node(2, &web), "no vSwitch in zone cn-hangzhou-j"),
        (
            node(
                2,
                &[web[0], ("topology.kubernetes.io/zone", "cn-hangzhou-i")],
            ),
            "i-2 is in cn-hangzhou-j",
        ),
        (node(3, &web), "is in VPC vpc-other"),
        (node(4, &web), "supports only 6 pods"),
        (node(4, &web), "cloud.allowFewPods=true"),
        (node(5, &web), "no such instance"),
    ] {
        let is_told = async || {
            install
                .join(node.clone())
                .await
                .expect_err(words)
                .to_string()
                .contains(words)
        };
        install.world.until(words, is_told).await;
    }
    assert_eq!(install.world.changes().len(), 0);
    let joins = async || install.join(node(1, &web)).await.is_ok();
    install.world.until("a node that fits joins", joins).await;
}
