//! The cloud holds a static address before its first pod, and without a node.

use crate::periods::FREQUENT_AUDITS;
use crate::statics::{Life, TYPE, claim, shown};
use crate::world::{World, region, until_added};
use berth_cloud_sim::{Fault, Scripted};
use berth_proto::v1;
use berth_testkit::berthctl;
use std::collections::BTreeSet;

const MODES: [&str; 3] = ["shared", "exclusive", "shared+trunk"];

async fn claims(world: &World) -> Vec<v1::Claim> {
    let listed = world.client.list_claims(Default::default()).await;
    listed.expect("listed").claims
}

pub async fn until_parked(world: &World) {
    let are_parked = async || {
        let taken = world.in_cloud().into_values().flatten();
        let taken: BTreeSet<_> = taken.map(|at| at.to_string()).collect();
        let is_parked = |claim: &v1::Claim| {
            claim.is_in_cloud == Some(true) && claim.addresses.iter().all(|at| taken.contains(at))
        };
        claims(world).await.iter().all(is_parked) && world.jobs().await.is_empty()
    };
    world.until("the cloud holds them", are_parked).await;
}

async fn delete(world: &World, pod: &str) {
    let request = v1::DeleteClaimRequest {
        name: format!("default/shop/{pod}"),
        ..Default::default()
    };
    world.client.delete_claim(request).await.expect("deleted");
}

/// Promise: without any node, claims of both families share detached ENIs, which go with the last of them. A pod gets its address
/// from there. The control: a new claim is not in the cloud yet.
#[tokio::test(flavor = "multi_thread")]
async fn claims_need_no_node() {
    let world = World::start(region(1, TYPE)).await;
    let ipv6 = "2408:4005:300:1::/64";
    world.vswitch("pods", "10.1.0.0/20", ipv6, "vsw-i").await;
    let pool = World::pool(&["pods"], "shared");
    world.client.set_node_pool(pool).await.expect("set");
    let pods: Vec<_> = (0..10).map(|number| format!("db-{number}")).collect();
    for pod in &pods {
        let made = world.client.create_claim(claim(pod, "")).await;
        assert_eq!(made.expect("made").is_in_cloud, Some(false));
    }
    until_parked(&world).await;
    assert_eq!(world.enis().await.len(), 2);
    world.agree().await;

    world.node(1, TYPE).await;
    let life = Life::first("db-0", 1);
    let given = life.begin(&world.client).await;
    assert_eq!(shown(&given), claims(&world).await[0].addresses);
    for pod in &pods[1..] {
        delete(&world, pod).await;
    }
    let are_gone = async || world.enis().await.iter().all(|eni| eni.state != "kept");
    world.until("the detached ENIs are gone", are_gone).await;
    world.agree().await;
}

/// Promise: `whohas` names an address' claim also for the time in which a cloud job had the address.
#[tokio::test(flavor = "multi_thread")]
async fn an_address_in_a_job_has_its_claim() {
    const ADDRESS: &str = "10.1.4.44";
    let world = World::usual(1, TYPE, "shared").await;
    let made = world.client.create_claim(claim("db-0", ADDRESS)).await;
    made.expect("made");
    until_parked(&world).await;
    let who_has = async |at_wall_ms| {
        let request = v1::WhoHasRequest {
            address: ADDRESS.into(),
            at_wall_ms,
            stale: false,
        };
        world.client.who_has(request).await.expect("read")
    };
    let parked = who_has(0).await;
    let before = who_has(parked.since_wall_ms - 1).await;
    assert_eq!(before.state(), v1::AddressState::Reserved);
    assert_eq!(before.claim, "default/shop/db-0");
}

/// Promise: in every mode a pod gets the address that it names, also on another node; another namespace's pod does not. The cloud
/// keeps holding the address when the last node is removed.
#[tokio::test(flavor = "multi_thread")]
async fn a_named_address_in_every_mode() {
    const NAMED: &str = "10.1.4.44";
    let add = |node, pod| {
        let own = [("berth.io/address".to_owned(), NAMED.to_owned())].into();
        v1::AllocateRequest {
            annotations: Some(v1::PodAnnotations { own }),
            ..World::add(node, pod)
        }
    };
    let story = async |mode| {
        let world = World::usual(2, TYPE, mode).await;
        for (node, pod) in [(1, "first"), (2, "second")] {
            let given = until_added(world.client.clone(), add(node, pod)).await;
            assert_eq!(shown(&given), [NAMED], "{mode}");
            let released = world.client.release(World::del(node, pod)).await;
            assert!(released.expect("released").released);
        }
        let mut stranger = add(1, "stranger");
        stranger.pod.as_mut().expect("a pod").namespace = "other".into();
        let refused = world.client.allocate(stranger).await;
        let said = refused.expect_err("it is taken").to_string();
        assert!(said.contains("outside this namespace"), "{said}");
        let remove = v1::RemoveNodeRequest {
            name: "worker-2".into(),
            confirmed_dead: true,
            ..Default::default()
        };
        world.client.remove_node(remove).await.expect("removed");
        until_parked(&world).await;
        world.agree().await;
    };
    tokio::join!(story(MODES[0]), story(MODES[1]), story(MODES[2]));
}

/// Promise: in a full vSwitch a claim is parked without a spare address. Its pod is told what a new ENI lacks, and that remedy works.
#[tokio::test(flavor = "multi_thread")]
async fn a_full_vswitch_names_a_remedy() {
    let mut setup = region(2, TYPE);
    let small = setup.vswitches.iter_mut().find(|row| row.id == "vsw-i");
    let small = small.expect("built in");
    small.cidr = "10.1.0.0/28".parse().expect("a cidr");
    let world = World::start(setup).await;
    world.vswitch("pods", "10.1.0.0/28", "", "vsw-i").await;
    let pool = World::pool(&["pods"], "shared");
    world.client.set_node_pool(pool).await.expect("set");
    world.node(1, TYPE).await;
    world.node(2, TYPE).await;
    let made = world.client.create_claim(claim("db-0", "")).await;
    let made = made.expect("made");
    crate::pods::addresses(world.come((0..11).map(|n| (1, format!("web-{n}")))).await);
    until_parked(&world).await;

    let remedy = "end a pod or delete a claim in that vSwitch";
    world.until_refused(2, "db-0", remedy).await;
    // One of two pods does not have the ENI's primary address.
    for pod in ["web-9", "web-10"] {
        let released = world.client.release(World::del(1, pod)).await;
        assert!(released.expect("released").released);
    }
    let given = until_added(world.client.clone(), World::add(2, "db-0")).await;
    assert_eq!(shown(&given), made.addresses);
    world.agree().await;
}

async fn park(world: &World, pod: &str, address: &str) {
    world
        .client
        .create_claim(claim(pod, address))
        .await
        .expect("made");
    let is_parked = async || {
        world
            .in_cloud()
            .values()
            .flatten()
            .any(|at| at.to_string() == address)
    };
    world.until("the cloud holds it", is_parked).await;
}

/// Promise: a call in doubt keeps no other claim from a detached ENI.
#[tokio::test(flavor = "multi_thread")]
async fn a_failed_call_stops_nothing() {
    let world = World::usual(1, TYPE, "shared").await;
    tokio::join!(
        park(&world, "db-0", "10.1.0.50"),
        park(&world, "db-1", "10.1.0.51")
    );
    let failure = Scripted {
        action: "UnassignPrivateIpAddresses".into(),
        call: 1,
        fault: Fault::ErrorBefore,
    };
    world
        .cloud
        .with(|cloud| cloud.setup().faults.script.push(failure));
    Life::first("db-0", 1).begin(&world.client).await;
    park(&world, "db-2", "10.1.0.52").await;
    assert!(
        world.jobs().await.iter().any(|job| job.work == "unassign"),
        "the doubt lasts"
    );
}

/// Promise: a detached ENI gives up a security group that nothing names any more, and a primary address that is to be excluded. It keeps
/// an address that has an EIP, while one without goes back.
#[tokio::test(flavor = "multi_thread")]
async fn a_detached_eni_follows_the_settings() {
    let world = World::with_periods(1, TYPE, "shared", FREQUENT_AUDITS).await;
    let endpoints = world.cluster.endpoints();
    tokio::join!(
        park(&world, "db-0", "10.1.0.50"),
        park(&world, "db-1", "10.1.0.51")
    );
    berthctl::run(&endpoints, "pool set web --security-group sg-machines");
    let is_deleted = async || {
        world
            .cloud
            .with(|cloud| cloud.delete_security_group("sg-built-in").is_ok())
    };
    world.until("the old group is deleted", is_deleted).await;

    let exclude = || {
        berthctl::call(
            &endpoints,
            &[
                "vswitch",
                "set",
                "pods",
                "--add-exclude",
                "10.1.8.0-10.1.15.252",
                "--timeout=100s",
            ],
        )
    };
    assert!(exclude().refused().contains("Berth is replacing"));
    let is_replaced = async || {
        world.in_cloud().len() == 1 && world.jobs().await.is_empty() && exclude().exit == 0
    };
    world.until("the range is excluded", is_replaced).await;
    until_parked(&world).await;

    let (eni, _) = world.in_cloud().pop_first().expect("one");
    world
        .cloud
        .with(|cloud| cloud.set_eips(&eni, &[([10, 1, 0, 50].into(), [198, 51, 100, 7].into())]));
    let is_known = async || {
        berthctl::run(&endpoints, "finding list")
            .to_string()
            .contains("198.51.100.7")
    };
    world.until("the EIP is known", is_known).await;
    delete(&world, "db-0").await;
    delete(&world, "db-1").await;
    world
        .until("one address has gone", async || {
            world.in_cloud()[&eni].len() < 3
        })
        .await;
    assert!(world.in_cloud()[&eni].contains(&[10, 1, 0, 50].into()));
}

/// Promise: `claim create` warns a pod that has its ENI's primary address, and so cannot keep it. The control: the next pod keeps its own.
#[tokio::test(flavor = "multi_thread")]
async fn a_claim_that_changes_an_address_warns() {
    let world = World::usual(1, TYPE, "shared").await;
    for (pod, warns) in [("web-0", true), ("web-1", false)] {
        world.come([(1, pod.to_owned())]).await;
        let made = berthctl::call(
            &world.cluster.endpoints(),
            &[
                "claim",
                "create",
                &format!("shop/{pod}"),
                "--vswitch=pods",
                "--timeout=100s",
            ],
        );
        assert_eq!(
            made.stderr.contains("primary address"),
            warns,
            "{}",
            made.stderr
        );
        made.good();
    }
}

/// Promise: a range with warm addresses of a node's ENI can be excluded, although the node fetches others. The control: a pod's cannot.
#[tokio::test(flavor = "multi_thread")]
async fn warm_addresses_give_way_to_an_exclusion() {
    let world = World::usual(1, TYPE, "shared").await;
    let pool = v1::SetNodePoolRequest {
        min_idle: 4,
        ..World::pool(&["pods"], "shared")
    };
    world.client.set_node_pool(pool).await.expect("set");
    let pods = world
        .come([(1, "web-0".to_owned()), (1, "web-1".to_owned())])
        .await;
    world.settle().await;
    let endpoints = world.cluster.endpoints();
    let exclude = |range: &str| {
        berthctl::call(
            &endpoints,
            &[
                "vswitch",
                "set",
                "pods",
                "--add-exclude",
                range,
                "--timeout=100s",
            ],
        )
    };
    for address in crate::pods::addresses(pods) {
        assert!(exclude(&address).refused().contains("still in use"));
    }
    let warm = world
        .in_cloud()
        .into_values()
        .flatten()
        .max()
        .expect("some");
    let range = format!("{warm}-10.1.15.252");
    assert!(exclude(&range).refused().contains("Berth is returning"));
    world
        .until("the range is excluded", async || exclude(&range).exit == 0)
        .await;
    world.agree().await;
}
