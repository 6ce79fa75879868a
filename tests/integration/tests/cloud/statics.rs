//! A static address follows its pod from machine to machine.

use crate::periods;
use crate::world::{World, region, until_added};
use berth_client::Client;
use berth_cloud_sim::Chances;
use berth_proto::v1;
use berth_proto::v1::facts_report::Report;
use berth_testkit::polling::PATIENCE;
use std::collections::BTreeMap;

pub const TYPE: &str = "ecs.g7.4xlarge";

/// One life of a pod: every one is another sandbox.
#[derive(Clone, Debug)]
pub struct Life {
    pod: String,
    node: usize,
    /// Counts them.
    number: u64,
}

/// For that pod of the namespace "shop", in "pods"; without an address it gets any.
pub fn claim(pod: &str, address: &str) -> v1::CreateClaimRequest {
    v1::CreateClaimRequest {
        cluster: "default".into(),
        namespace: "shop".into(),
        pod: pod.into(),
        vswitch: "pods".into(),
        addresses: [address]
            .into_iter()
            .filter(|at| !at.is_empty())
            .map(Into::into)
            .collect(),
        policy: "never".into(),
        ..v1::CreateClaimRequest::default()
    }
}

// === impl Life ===

impl Life {
    pub fn first(pod: &str, node: usize) -> Self {
        let pod = pod.to_owned();
        Self {
            pod,
            node,
            number: 1,
        }
    }

    pub fn next(&self, node: usize) -> Self {
        let number = self.number + 1;
        Self {
            node,
            number,
            ..self.clone()
        }
    }

    pub fn key(&self) -> v1::AttachmentKey {
        let own = World::add(self.node, &format!("{}-{}", self.pod, self.number));
        own.attachment.expect("it has one")
    }

    fn uid(&self) -> String {
        format!("uid-{}-{}", self.pod, self.number)
    }

    /// What Kubernetes says of it.
    pub fn fact(&self) -> Report {
        Report::Pod(v1::PodFact {
            namespace: "shop".into(),
            name: self.pod.clone(),
            uid: self.uid(),
            node: crate::world::name(self.node),
            labels: [("app".to_owned(), self.pod.clone())].into(),
            ..v1::PodFact::default()
        })
    }

    /// Until it has its address, as a kubelet does.
    pub async fn begin(&self, client: &Client) -> v1::AllocateResponse {
        let mut add = World::add(self.node, &self.pod);
        add.attachment = Some(self.key());
        add.pod.as_mut().expect("it has one").uid = self.uid();
        until_added(client.clone(), add).await
    }

    pub async fn end(&self, client: &Client) {
        assert!(self.release(client).await, "{self:?}");
    }

    /// Whether the DEL found its address. One that was repeated after a leader's death may find it released already.
    pub async fn release(&self, client: &Client) -> bool {
        let mut del = World::del(self.node, &self.pod);
        del.attachment = Some(self.key());
        client.release(del).await.expect("released").released
    }
}

pub fn shown(answer: &v1::AllocateResponse) -> Vec<String> {
    let addresses = answer.addresses.iter();
    addresses.map(|at| at.address.clone()).collect()
}

/// The security groups that the cloud itself has for an ENI.
pub fn groups_in_cloud(world: &World, id: &str) -> Vec<String> {
    world.cloud.with(|cloud| {
        let eni = cloud.enis().find(|eni| eni.id == id);
        eni.expect("there").security_groups.clone()
    })
}

/// A pod goes to node 2, 1 and 2 again: the same addresses each time, on an ENI there. The calls of each move.
async fn there_and_back(world: &World, pod: &str) -> Vec<BTreeMap<String, u64>> {
    let mut life = Life::first(pod, 1);
    let first = shown(&life.begin(&world.client).await);
    let mut moves = Vec::new();
    for node in [2, 1, 2] {
        life.end(&world.client).await;
        life = life.next(node);
        let before = world.changes();
        let answer = life.begin(&world.client).await;
        assert_eq!(shown(&answer), first, "{life:?}");
        let eni = &answer.addresses[0].eni;
        let enis = world.enis().await;
        let on = enis.iter().find(|item| item.id == *eni).expect("listed");
        assert_eq!(on.node, crate::world::name(node), "{life:?}");
        let calls = world.changes().into_iter().map(|(action, count)| {
            let earlier = before.get(&action).copied().unwrap_or(0);
            (action, count - earlier)
        });
        moves.push(calls.filter(|(_, count)| *count > 0).collect());
    }
    world.agree().await;
    moves
}

/// Promise: on shared ENIs the address itself moves, by two calls once there is an ENI on both nodes; a certain one if it was asked for.
#[tokio::test(flavor = "multi_thread")]
async fn on_shared_enis() {
    let world = World::usual(2, TYPE, "shared").await;
    let made = world
        .client
        .create_claim(claim("db-0", "10.1.4.44"))
        .await
        .expect("made");
    assert_eq!(made.addresses, ["10.1.4.44"]);
    let moves = there_and_back(&world, "db-0").await;
    let two = BTreeMap::from([
        ("AssignPrivateIpAddresses".to_owned(), 1),
        ("UnassignPrivateIpAddresses".to_owned(), 1),
    ]);
    assert_eq!(moves[1..], [two.clone(), two]);
}

/// Promise: both families move together.
#[tokio::test(flavor = "multi_thread")]
async fn of_both_families() {
    let world = World::start(region(2, "ecs.g7.xlarge")).await;
    let ipv6 = "2408:4005:300:1::/64";
    world.vswitch("pods", "10.1.0.0/20", ipv6, "vsw-i").await;
    let pool = World::pool(&["pods"], "shared");
    world.client.set_node_pool(pool).await.expect("set");
    world.node(1, "ecs.g7.xlarge").await;
    world.node(2, "ecs.g7.xlarge").await;
    let made = world
        .client
        .create_claim(claim("db-0", ""))
        .await
        .expect("made");
    assert_eq!(made.addresses.len(), 2);
    there_and_back(&world, "db-0").await;
}

/// Promise: where each pod has an ENI of its own the ENI comes with the address, by two calls.
#[tokio::test(flavor = "multi_thread")]
async fn on_enis_of_their_own() {
    let world = World::usual(2, TYPE, "exclusive").await;
    world
        .client
        .create_claim(claim("db-0", ""))
        .await
        .expect("made");
    let two = BTreeMap::from([
        ("AttachNetworkInterface".to_owned(), 1),
        ("DetachNetworkInterface".to_owned(), 1),
    ]);
    assert_eq!(
        there_and_back(&world, "db-0").await,
        [two.clone(), two.clone(), two]
    );
}

/// Promise: where each pod has an ENI of its own, a pod that was deleted while its node is cut off loses it to the new one, with the same two calls.
/// When a node goes, the ENI waits on nothing, where no stranger gets its address, and comes to the next node with one call.
#[tokio::test(flavor = "multi_thread")]
async fn an_eni_outlives_pod_and_node() {
    let world = World::usual(3, TYPE, "exclusive").await;
    world
        .client
        .create_claim(claim("db-0", ""))
        .await
        .expect("made");
    let old = Life::first("db-0", 1);
    let new = old.next(2);
    let source = berth_client::FactsSource::new("default", "test");
    let session = source.start(world.client.clone(), [old.fact()]);
    let first = old.begin(&world.client).await;
    session.report(new.fact());
    session.settled(PATIENCE).await.expect("taken");
    let taken = new.begin(&world.client).await;
    assert_eq!(shown(&taken), shown(&first));
    assert_eq!(taken.addresses[0].eni, first.addresses[0].eni);
    let remove = v1::RemoveNodeRequest {
        name: "worker-2".into(),
        confirmed_dead: true,
        ..v1::RemoveNodeRequest::default()
    };
    world.client.remove_node(remove).await.expect("removed");
    world
        .until("it is kept", async || {
            let enis = world.enis().await;
            enis.iter()
                .any(|eni| eni.state == "kept" && eni.addresses == shown(&first))
        })
        .await;
    world.agree().await;
    let before = world.changes();
    let last = new.next(3);
    session.report(last.fact());
    session.settled(PATIENCE).await.expect("taken");
    assert_eq!(shown(&last.begin(&world.client).await), shown(&first));
    let attached = |calls: &BTreeMap<String, u64>| calls["AttachNetworkInterface"];
    let changes = world.changes();
    assert_eq!(attached(&changes), attached(&before) + 1);
    assert_eq!(
        changes.values().sum::<u64>(),
        before.values().sum::<u64>() + 1
    );
    world.agree().await;
}

/// Promise: a pod whose PodNetworking wants security groups of its own has an ENI with them for itself on its node's trunk, and hears its VLAN id; it
/// goes with the pod to the next node's trunk, by two calls. Others share ENIs as before.
#[tokio::test(flavor = "multi_thread")]
async fn on_trunks() {
    let world = World::usual(2, "ecs.g7.xlarge", "shared+trunk").await;
    let rule = v1::SetPodNetworkingRequest {
        name: "db".into(),
        pod_selector: Some("app=db-0".into()),
        security_groups: vec!["sg-machines".into()],
        allocation_type: "fixed".into(),
        release: "never".into(),
        ..v1::SetPodNetworkingRequest::default()
    };
    let made = world.client.set_pod_networking(rule).await.expect("set");
    assert_eq!(made.warnings, [""; 0]);
    let mut life = Life::first("db-0", 1);
    let source = berth_client::FactsSource::new("default", "test");
    let session = source.start(world.client.clone(), [life.fact()]);
    session.settled(PATIENCE).await.expect("taken");
    let first = life.begin(&world.client).await;
    let other = world.come([(1, "other".to_owned())]).await;
    assert_eq!(other[0].1.vlan_id, 0);
    let mut moves = Vec::new();
    for node in [2, 1] {
        life.end(&world.client).await;
        life = life.next(node);
        session.report(life.fact());
        session.settled(PATIENCE).await.expect("taken");
        let before = world.changes();
        let answer = life.begin(&world.client).await;
        assert_eq!(shown(&answer), shown(&first));
        assert!(answer.vlan_id > 0 && first.vlan_id > 0);
        let enis = world.enis().await;
        let own = enis.iter().find(|eni| eni.id == answer.addresses[0].eni);
        let own = own.expect("listed");
        assert_eq!((own.kind.as_str(), own.vlan_id), ("member", answer.vlan_id));
        assert_eq!(own.security_groups, ["sg-machines"]);
        assert_eq!(groups_in_cloud(&world, &own.id), ["sg-machines"]);
        assert!(outlives_its_machine(&world, &own.id));
        assert_eq!(own.node, crate::world::name(node));
        let calls = world.changes().values().sum::<u64>() - before.values().sum::<u64>();
        moves.push(calls);
    }
    assert_eq!(moves[1], 2);
    world.agree().await;
}

fn outlives_its_machine(world: &World, id: &str) -> bool {
    world.cloud.with(|cloud| {
        let mut enis = cloud.enis();
        enis.any(|eni| eni.id == id && !eni.delete_on_release)
    })
}

/// Promise: an ordinary pod's own ENI ends with its instance. The control: that of a pod which gets its claim at its ADD stays.
#[tokio::test(flavor = "multi_thread")]
async fn only_a_claims_eni_outlives_its_instance() {
    let world = World::with_periods(1, TYPE, "exclusive", periods::NO_ROUNDS).await;
    world.come([(1, "web-0".to_owned())]).await;
    let own = [("berth.io/static-address".to_owned(), "keep".to_owned())].into();
    let add = v1::AllocateRequest {
        annotations: Some(v1::PodAnnotations { own }),
        ..World::add(1, "db-0")
    };
    let given = until_added(world.client.clone(), add).await;
    let eni = given.addresses[0].eni.as_str();
    world
        .until("its ENI is retained", async || {
            outlives_its_machine(&world, eni)
        })
        .await;
    world.cloud.with(|cloud| cloud.release_instance("i-1"));
    assert_eq!(Vec::from_iter(world.in_cloud().into_keys()), [eni]);
}

/// Promise: a claim with security groups of its own has its pod on an ENI with them, on the node's trunk; without a trunk, on a
/// shared ENI.
#[tokio::test(flavor = "multi_thread")]
async fn with_security_groups_of_its_own() {
    let world = World::usual(1, "ecs.g7.xlarge", "shared+trunk").await;
    let own = v1::CreateClaimRequest {
        security_groups: vec!["sg-machines".into()],
        ..claim("db-0", "")
    };
    world.client.create_claim(own.clone()).await.expect("made");
    let answer = Life::first("db-0", 1).begin(&world.client).await;
    assert!(answer.vlan_id > 0, "{answer:?}");
    let enis = world.enis().await;
    let eni = { enis.iter() }.find(|eni| eni.id == answer.addresses[0].eni);
    let eni = eni.expect("listed");
    assert_eq!(eni.security_groups, ["sg-machines"]);
    assert_eq!(groups_in_cloud(&world, &eni.id), ["sg-machines"]);
    world.agree().await;

    let plain = World::usual(1, "ecs.g7.xlarge", "shared").await;
    plain.client.create_claim(own).await.expect("made");
    let answer = Life::first("db-0", 1).begin(&plain.client).await;
    assert_eq!(
        groups_in_cloud(&plain, &answer.addresses[0].eni),
        ["sg-machines"]
    );
}

/// Nodes 1 and 2, each in its own zone.
async fn two_zones(mode: &str) -> World {
    let mut setup = region(2, TYPE);
    setup.instances[1].vswitch = "vsw-j".into();
    let world = World::start(setup).await;
    world.vswitch("pods", "10.1.0.0/20", "", "vsw-i").await;
    let far = v1::CreateVSwitchRequest {
        name: "far".into(),
        zone: "cn-hangzhou-j".into(),
        ipv4_cidr: "10.2.0.0/20".into(),
        cooling_ms: 1_000,
        network_kind: "vpc".into(),
        cloud_id: "vsw-j".into(),
        ..v1::CreateVSwitchRequest::default()
    };
    world.client.create_vswitch(far).await.expect("created");
    let pool = World::pool(&["pods", "far"], mode);
    world.client.set_node_pool(pool).await.expect("set");
    world.node(1, TYPE).await;
    let there = v1::RegisterNodeRequest {
        name: "worker-2".into(),
        zone: "cn-hangzhou-j".into(),
        identity: "i-2".into(),
        instance_type: TYPE.into(),
        pool: "web".into(),
        ..v1::RegisterNodeRequest::default()
    };
    world.client.register_node(there).await.expect("registered");
    world
}

/// The fact of a static pod that accepts a new address in another zone.
fn may_change_zone(life: &Life) -> Report {
    let says = [
        ("berth.io/static-address", "never"),
        ("berth.io/other-zone", "new-address"),
    ];
    let Report::Pod(fact) = life.fact() else {
        unreachable!("it is one")
    };
    Report::Pod(v1::PodFact {
        annotations: says.map(|(key, value)| (key.into(), value.into())).into(),
        ..fact
    })
}

/// Promise: a pod that gets a new address in another zone does not wait for the old one to leave its ENI, and that address stays
/// reserved until it has.
#[tokio::test(flavor = "multi_thread")]
async fn from_a_zone_that_is_down() {
    let story = async |mode| {
        let world = two_zones(mode).await;
        let old = Life::first("db-0", 1);
        let source = berth_client::FactsSource::new("default", "test");
        let session = source.start(world.client.clone(), [may_change_zone(&old)]);
        session.settled(PATIENCE).await.expect("taken");
        let first = shown(&old.begin(&world.client).await);
        let conflicts = Chances {
            conflict: 1_000,
            ..Chances::default()
        };
        let failing = ["UnassignPrivateIpAddresses", "DetachNetworkInterface"];
        let failing = failing.map(|action| (action.to_owned(), conflicts.clone()));
        world
            .cloud
            .with(|cloud| cloud.setup().faults.chances.extend(failing));
        let new = old.next(2);
        session.report(may_change_zone(&new));
        let given = shown(&new.begin(&world.client).await);
        assert!(given[0].starts_with("10.2."), "{mode}: {given:?}");
        let jobs = world.jobs().await;
        assert!(
            jobs.iter().any(|job| job.addresses == first),
            "{mode}: {jobs:?}"
        );
        world.faults(None);
        world.agree().await;
    };
    tokio::join!(story("shared"), story("exclusive"));
}

/// Promise: a static pod that may have another address in another zone gets one there, with an ENI or on one, and back again; nothing of it is left
/// over in the cloud.
#[tokio::test(flavor = "multi_thread")]
async fn in_another_zone() {
    for mode in ["shared", "exclusive"] {
        let world = two_zones(mode).await;
        let mut life = Life::first("db-0", 1);
        let source = berth_client::FactsSource::new("default", "test");
        let session = source.start(world.client.clone(), [may_change_zone(&life)]);
        session.settled(PATIENCE).await.expect("taken");
        let mut claims = Vec::new();
        for (node, range) in [(1, "10.1."), (2, "10.2."), (1, "10.1.")] {
            life = life.next(node);
            session.report(may_change_zone(&life));
            session.settled(PATIENCE).await.expect("taken");
            let answer = life.begin(&world.client).await;
            assert!(shown(&answer)[0].starts_with(range), "{mode}: {answer:?}");
            let listed = world.client.list_claims(v1::ListClaimsRequest::default());
            let listed = listed.await.expect("listed").claims;
            assert_eq!(listed[0].addresses, shown(&answer), "{mode}");
            claims.push(listed[0].id);
            // The second one's node is cut off: the cloud takes its address off while the next one begins.
            if node == 1 {
                life.end(&world.client).await;
            }
        }
        assert!(claims.iter().all(|id| *id == claims[0]), "{claims:?}");
        world.agree().await;
    }
}

/// Promise: a pod that is to keep its address is told by its annotation alone; it gets none that could not leave.
#[tokio::test(flavor = "multi_thread")]
async fn by_annotation() {
    let world = World::usual(2, TYPE, "shared").await;
    let fact = v1::PodFact {
        namespace: "shop".into(),
        name: "db-0".into(),
        annotations: [("berth.io/static-address".to_owned(), "never".to_owned())].into(),
        ..v1::PodFact::default()
    };
    let source = berth_client::FactsSource::new("default", "test");
    let report = Report::Pod(fact);
    let session = source.start(world.client.clone(), [report]);
    session.settled(PATIENCE).await.expect("taken");
    there_and_back(&world, "db-0").await;
}

/// Promise: static addresses without pods give way to pods that find no other room.
#[tokio::test(flavor = "multi_thread")]
async fn they_give_way() {
    // Three ENIs of ten: thirty addresses, three of them the ENIs' first.
    let world = World::usual(1, "ecs.g6.2xlarge", "shared").await;
    for pod in 0..20 {
        let pod = format!("db-{pod}");
        world
            .client
            .create_claim(claim(&pod, ""))
            .await
            .expect("made");
        let life = Life::first(&pod, 1);
        life.begin(&world.client).await;
        life.end(&world.client).await;
    }
    crate::pods::addresses(world.come((0..30).map(|n| (1, format!("pod-{n}")))).await);
    world.agree().await;
}
