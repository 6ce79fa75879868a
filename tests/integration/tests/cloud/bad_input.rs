//! What cannot be: a clear cause for the pod, on the node and in `berthctl`, and the rest of the cluster goes on.

use crate::periods;
use crate::pods::addresses;
use crate::world::{World, name, region};
use axum::Router;
use axum::response::Html;
use berth_cloud_sim::Simulator;
use berth_cloud_sim::http::Server;
use berth_cloud_sim::setup::AccessKey;
use berth_proto::v1;
use tokio::net::TcpListener;

const TYPE: &str = "ecs.g7.4xlarge";

/// A pod of a node without a pool gets its address all the same.
async fn others_go_on(world: &World) {
    world.routed("10.99.0.0/24").await;
    let answer = world.client.allocate(World::add(9, "beside")).await;
    assert_eq!(answer.expect("an address").addresses.len(), 1);
}

/// As `berthctl cloud status` lists them.
async fn troubles(world: &World) -> Vec<v1::CloudTrouble> {
    let status = world.client.cloud_status(v1::CloudStatusRequest {}).await;
    status.expect("the leader answers").troubles
}

/// `berthctl node show` and `berthctl cloud status` say it of the first node.
async fn is_said_of_the_node(world: &World, words: &str) {
    let is_said = async || {
        let request = v1::GetNodeRequest {
            name: name(1),
            stale: false,
        };
        let node = world.client.get_node(request).await.expect("there");
        let listed = troubles(world).await;
        let mut listed = listed
            .iter()
            .filter(|cloud_trouble| cloud_trouble.node == node.name);
        node.trouble.contains(words)
            && listed.any(|cloud_trouble| cloud_trouble.why.contains(words))
    };
    world.until("the node's trouble is said", is_said).await;
}

/// `berthctl cloud status` says that nothing can be asked of the cloud.
async fn is_said_of_every_call(world: &World, words: &str) {
    let is_said = async || {
        let listed = troubles(world).await;
        let of_all = |cloud_trouble: &&v1::CloudTrouble| {
            cloud_trouble.node.is_empty() && cloud_trouble.vswitch.is_empty()
        };
        let mut of_all = listed.iter().filter(of_all);
        of_all.any(|cloud_trouble| cloud_trouble.why.contains(words))
    };
    world.until("every call's trouble is said", is_said).await;
}

async fn nothing_is_said(world: &World) {
    let is_empty = async || troubles(world).await.is_empty();
    world.until("no trouble is left", is_empty).await;
}

/// Promise: with wrong credentials a pod is told so, and so is whoever looks at its node or at what is asked of the cloud; once they are
/// right pods get addresses, and nothing is left over.
#[tokio::test(flavor = "multi_thread")]
async fn wrong_credentials() {
    let cloud = Server::new(Simulator::new(region(1, TYPE), 7));
    let listener = TcpListener::bind(("127.0.0.1", 0)).await.expect("a port");
    let endpoint = format!("http://{}", listener.local_addr().expect("bound"));
    let serving = cloud.clone();
    tokio::spawn(async move { serving.serve(listener).await });
    let world = World::told(cloud, &endpoint, "another-secret", 1, periods::SHIPPED).await;
    world.furnish(1, TYPE, "shared").await;
    world.until_refused(1, "pod", "SignatureDoesNotMatch").await;
    is_said_of_the_node(&world, "SignatureDoesNotMatch").await;
    is_said_of_every_call(&world, "SignatureDoesNotMatch").await;
    others_go_on(&world).await;
    assert_eq!(world.in_cloud().len(), 0);
    let right = AccessKey::plain("sim-key", "another-secret");
    world.cloud.with(|cloud| cloud.setup().keys = vec![right]);
    addresses(world.come([(1, "pod".to_owned())]).await);
    world.agree().await;
    nothing_is_said(&world).await;
}

/// Promise: an endpoint that answers HTML is no cloud, and the pod is told so, and so is whoever looks at its node or at what is asked of
/// the cloud.
#[tokio::test(flavor = "multi_thread")]
async fn an_endpoint_that_answers_html() {
    let page = || async { Html("<html><body>Please log in</body></html>") };
    let listener = TcpListener::bind(("127.0.0.1", 0)).await.expect("a port");
    let endpoint = format!("http://{}", listener.local_addr().expect("bound"));
    tokio::spawn(async move { axum::serve(listener, Router::new().fallback(page)).await });
    let nobody = Server::new(Simulator::new(region(1, TYPE), 7));
    let world = World::told(nobody, &endpoint, "sim-secret", 1, periods::SHIPPED).await;
    world.furnish(1, TYPE, "shared").await;
    world
        .until_refused(1, "pod", "did not come from the Alibaba Cloud API")
        .await;
    is_said_of_the_node(&world, "did not come from the Alibaba Cloud API").await;
    is_said_of_every_call(&world, "did not come from the Alibaba Cloud API").await;
    others_go_on(&world).await;
}

/// Promise: a security group that was deleted is named to the pod and on its node, and with another one pods get addresses.
#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_security_group() {
    let world = World::usual(1, TYPE, "shared").await;
    let deleted = world
        .cloud
        .with(|cloud| cloud.delete_security_group("sg-built-in"));
    assert!(deleted.is_ok(), "{deleted:?}");
    let said = world.until_refused(1, "pod", "sg-built-in").await;
    assert!(said.contains("security group"), "{said}");
    is_said_of_the_node(&world, "sg-built-in").await;
    others_go_on(&world).await;
    let pool = v1::SetNodePoolRequest {
        security_groups: vec!["sg-machines".into()],
        ..World::pool(&["pods"], "shared")
    };
    world.client.set_node_pool(pool).await.expect("set");
    addresses(world.come([(1, "pod".to_owned())]).await);
    world.agree().await;
    nothing_is_said(&world).await;
}

/// Promise: that a vSwitch is in another zone than it was said to be is told the pod in the cloud's words, and said of its node on and on.
#[tokio::test(flavor = "multi_thread")]
async fn a_vswitch_in_another_zone() {
    let world = World::start(region(1, TYPE)).await;
    // It is in zone j, and was declared while the cloud could not say so.
    world.faults(Some(crate::install::outage()));
    world.vswitch("pods", "10.2.0.0/20", "", "vsw-j").await;
    world.faults(None);
    let pool = World::pool(&["pods"], "shared");
    world.client.set_node_pool(pool).await.expect("set");
    world.node(1, TYPE).await;
    let is_told = async || {
        let said = world.refused(1, "pod").await;
        said.contains("zone") || said.contains("Zone")
    };
    world.until("the pod is told of the zone", is_told).await;
    others_go_on(&world).await;
    world.settle().await;
    let is_clean = async || world.in_cloud().is_empty();
    world
        .until("what could not be attached is deleted", is_clean)
        .await;
    is_said_of_the_node(&world, "zone").await;
    let of_pods = |one: &v1::CloudTrouble| one.vswitch == "pods";
    let is_named = async || troubles(&world).await.iter().any(of_pods);
    world.until("the vSwitch is named", is_named).await;
}

/// Promise: addresses that somebody else took meanwhile are avoided from then on, are nobody's here, and whoever asks hears that they are foreign.
#[tokio::test(flavor = "multi_thread")]
async fn addresses_that_others_took() {
    let world = World::usual(1, TYPE, "shared").await;
    let mut taken = vec![
        ("VSwitchId".to_owned(), "vsw-i".to_owned()),
        ("SecurityGroupId".to_owned(), "sg-machines".to_owned()),
        ("PrimaryIpAddress".to_owned(), "10.1.0.3".to_owned()),
    ];
    for (place, last) in [4, 5, 7].into_iter().enumerate() {
        taken.push((
            format!("PrivateIpAddress.{}", place + 1),
            format!("10.1.0.{last}"),
        ));
    }
    let taken: Vec<(&str, &str)> = taken
        .iter()
        .map(|(name, value)| (&**name, &**value))
        .collect();
    world.stranger("CreateNetworkInterface", &taken);
    let pods = (0..25).map(|n| (1, format!("pod-{n}")));
    let got = addresses(world.come(pods).await);
    for foreign in ["10.1.0.3", "10.1.0.4", "10.1.0.5", "10.1.0.7"] {
        assert!(!got.contains(foreign));
    }
    world.agree().await;
    let counts = world.counts().await;
    assert_eq!(counts.foreign, "4");
    let request = v1::WhoHasRequest {
        address: "10.1.0.3".into(),
        ..v1::WhoHasRequest::default()
    };
    let holder = world.client.who_has(request).await.expect("known");
    assert_eq!(holder.state(), v1::AddressState::Foreign);
}

/// Promise: that a machine has ENIs of others and no room for ours is told its pods and said of its node, and pods wait until there is some.
#[tokio::test(flavor = "multi_thread")]
async fn others_enis_take_the_slots() {
    let world = World::with_periods(1, "ecs.g7.xlarge", "shared", "inventory=30000").await;
    // The cloud's refusal must come first, so Berth has counted the node's ENIs already and counts them again only later.
    world.until_quiet().await;
    let mut strangers = Vec::new();
    for _ in 0..3 {
        let group = ("SecurityGroupId", "sg-machines");
        let made = world.stranger("CreateNetworkInterface", &[("VSwitchId", "vsw-i"), group]);
        let eni = made["NetworkInterfaceId"]
            .as_str()
            .expect("an id")
            .to_owned();
        let on = [("NetworkInterfaceId", eni.as_str()), ("InstanceId", "i-1")];
        world.stranger("AttachNetworkInterface", &on);
        strangers.push(eni);
    }
    world.until_refused(1, "pod", "instance").await;
    let request = v1::GetNodeRequest {
        name: name(1),
        stale: false,
    };
    let is_said = async || {
        let node = world.client.get_node(request.clone()).await;
        node.expect("there").trouble.contains("instance")
    };
    world.until("the node's trouble is said", is_said).await;
    for eni in &strangers {
        let attached = async || {
            let page = [("NetworkInterfaceId.1", eni.as_str())];
            let page = world
                .stranger("DescribeNetworkInterfaces", &page)
                .to_string();
            page.contains("InUse")
        };
        world.until("a stranger's ENI is attached", attached).await;
        let on = [("NetworkInterfaceId", eni.as_str()), ("InstanceId", "i-1")];
        world.stranger("DetachNetworkInterface", &on);
    }
    addresses(world.come([(1, "pod".to_owned())]).await);
    world.agree().await;
    nothing_is_said(&world).await;
}

/// Promise: with a clock too far off for the signature a pod is told so, and so is whoever looks at its node or at what is asked of the cloud; the
/// rest goes on, and once the clock is right pods get addresses.
#[tokio::test(flavor = "multi_thread")]
async fn a_clock_too_far_off() {
    let mut setup = region(1, TYPE);
    setup.clock_ahead_ms = 16 * 60_000;
    let world = World::start(setup).await;
    world.furnish(1, TYPE, "shared").await;
    world.until_refused(1, "pod", "clock").await;
    is_said_of_the_node(&world, "clock").await;
    is_said_of_every_call(&world, "clock").await;
    others_go_on(&world).await;
    assert_eq!(world.in_cloud().len(), 0);
    world.cloud.with(|cloud| cloud.setup().clock_ahead_ms = 0);
    addresses(world.come([(1, "pod".to_owned())]).await);
    world.agree().await;
    nothing_is_said(&world).await;
}

/// Promise: a node of a type that nobody knows is refused with the type's name, and the rest goes on.
#[tokio::test(flavor = "multi_thread")]
async fn an_unknown_type() {
    let world = World::usual(1, TYPE, "shared").await;
    let unknown = v1::RegisterNodeRequest {
        name: "worker-2".into(),
        zone: "cn-hangzhou-i".into(),
        identity: "i-2".into(),
        instance_type: "ecs.unheard-of.large".into(),
        pool: "web".into(),
        ..v1::RegisterNodeRequest::default()
    };
    let said = world.client.register_node(unknown).await;
    let said = said.expect_err("refused").to_string();
    assert!(said.contains("ecs.unheard-of.large"), "{said}");
    // Its node is not there for anybody.
    world
        .until_refused(2, "pod-there", "berthctl node register worker-2")
        .await;
    addresses(world.come([(1, "pod".to_owned())]).await);
    others_go_on(&world).await;
    world.agree().await;
}
