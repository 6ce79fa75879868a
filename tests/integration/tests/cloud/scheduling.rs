//! What the scheduler is told, against what the ENI manager then does.

use crate::periods;
use crate::world::{World, name, region};
use berth_client::{FactsSession, FactsSource};
use berth_cloud_sim::catalogue::InstanceType;
use berth_cloud_sim::setup::{SecurityGroup, VSwitch};
use berth_proto::v1;
use berth_proto::v1::facts_report::Report;
use berth_testkit::polling::{PATIENCE, eventually};
use berth_testkit::random::Random;
use berth_testkit::repetitions;
use std::collections::{BTreeMap, BTreeSet};

/// Three slots of three addresses, and two trunk members.
const TYPE: &str = "ecs.tiny.large";
/// Of the nodes 1, 2 and 3.
const MODES: [&str; 3] = ["shared", "exclusive", "shared+trunk"];
const APPS: [&str; 7] = [
    "plain", "plain", "apart", "grouped", "both", "fixed", "claimed",
];

/// What is free, by node and resource.
type Offers = BTreeMap<(String, String), u32>;

struct Site {
    world: World,
    facts: FactsSession,
}

fn network() -> Option<v1::PodNetwork> {
    Some(v1::PodNetwork {
        cluster: "default".into(),
        name: "berth".into(),
        peer_annotations: false,
    })
}

fn words(text: &str) -> Vec<String> {
    text.split_whitespace().map(Into::into).collect()
}

pub fn rule(app: &str, vswitches: &str, groups: &str) -> v1::SetPodNetworkingRequest {
    v1::SetPodNetworkingRequest {
        name: app.into(),
        pod_selector: Some(format!("app={app}")),
        vswitches: words(vswitches),
        security_groups: words(groups),
        ..Default::default()
    }
}

/// Three small machines, the group sg-db, and in their zone vsw-1 to vsw-4 with four addresses each, and the large vsw-5.
pub async fn small_world() -> World {
    let mut cloud = region(3, "ecs.g7.xlarge");
    cloud.instance_types.push(InstanceType {
        name: TYPE.into(),
        enis: 4,
        addresses: 3,
        ipv6: 3,
        total: 6,
        trunk: true,
        rdma: 0,
    });
    for instance in &mut cloud.instances {
        instance.instance_type = TYPE.into();
    }
    cloud.security_groups.push(SecurityGroup {
        id: "sg-db".into(),
        vpc: "vpc-built-in".into(),
    });
    for (number, bits) in (1..).zip([29, 29, 29, 29, 24]) {
        cloud.vswitches.push(VSwitch {
            id: format!("vsw-{number}"),
            cidr: format!("10.9.{number}.0/{bits}").parse().expect("a cidr"),
            ipv6_cidr: None,
            ..cloud.vswitches[0].clone()
        });
    }
    cloud.times.attach_ms = 0;
    cloud.times.detach_ms = 0;
    cloud.times.delete_ms = 0;
    World::start_with(cloud, 1, periods::PATIENT_LOOKUPS).await
}

impl Site {
    /// Each pool's first vSwitch runs out in its node's second ENI.
    async fn start(modes: &[&str]) -> Self {
        let world = small_world().await;
        for (vswitch, id) in [("pods", "vsw-i"), ("scarce", "vsw-4"), ("own", "vsw-5")] {
            world.vswitch(vswitch, "", "", id).await;
        }
        let facts = FactsSource::new("default", "test").start(world.client.clone(), []);
        for (number, mode) in (1..).zip(modes) {
            let small = format!("vsw-{number}");
            world.vswitch(&small, "", "", &small).await;
            let pool = v1::SetNodePoolRequest {
                name: name(number),
                ..World::pool(&[&small, "pods"], mode)
            };
            world.client.set_node_pool(pool).await.expect("set");
            let node = v1::RegisterNodeRequest {
                name: name(number),
                zone: "cn-hangzhou-i".into(),
                identity: format!("i-{number}"),
                instance_type: TYPE.into(),
                pool: name(number),
                allow_few_pods: true,
                ..Default::default()
            };
            world.client.register_node(node).await.expect("registered");
            facts.report(Report::Node(v1::NodeFact {
                name: name(number),
                ready: true,
                ..Default::default()
            }));
        }
        let fixed = v1::SetPodNetworkingRequest {
            allocation_type: "fixed".into(),
            release: "never".into(),
            ..rule("fixed", "own", "sg-db")
        };
        for rule in [
            rule("apart", "scarce", ""),
            rule("grouped", "", "sg-db"),
            rule("both", "scarce", "sg-db"),
            fixed,
        ] {
            let made = world.client.set_pod_networking(rule).await.expect("set");
            assert_eq!(made.unservable, "");
        }
        Self { world, facts }
    }

    /// As the webhook admits it.
    async fn pod(&self, app: &str, number: usize) -> v1::PodFact {
        let client = &self.world.client;
        let mut pod = v1::PodFact {
            namespace: "shop".into(),
            name: format!("{app}-{number}"),
            uid: format!("uid-{app}-{number}"),
            labels: [("app".into(), app.into())].into(),
            ..Default::default()
        };
        if app == "claimed" {
            let claim = v1::CreateClaimRequest {
                cluster: "default".into(),
                namespace: "shop".into(),
                pod: pod.name.clone(),
                vswitch: ["pods", "own"][number % 2].into(),
                policy: "never".into(),
                ..Default::default()
            };
            client.create_claim(claim).await.expect("created");
        }
        let request = v1::GetPodPlacementRequest {
            network: network(),
            pod: Some(pod.clone()),
        };
        let placement = client.get_pod_placement(request).await.expect("placed");
        assert_eq!(placement.excluded_pools, [""; 0], "{app}");
        pod.requests = placement
            .resources
            .into_iter()
            .map(|name| (name, 1))
            .collect();
        pod
    }

    async fn report(&self, pods: &[v1::PodFact]) {
        pods.iter()
            .for_each(|pod| self.facts.report(Report::Pod(pod.clone())));
        self.facts.settled(PATIENCE).await.expect("taken");
    }

    async fn offers(&self) -> Offers {
        let request = v1::ListNodeResourcesRequest {
            network: network(),
            switched_off: false,
        };
        let answer = eventually("offers", async || {
            self.world.client.list_node_resources(request.clone()).await
        })
        .await;
        let mut offers = Offers::new();
        for node in answer.nodes {
            offers.extend(node.resources.into_iter().map(|node_resource| {
                ((node.node.clone(), node_resource.name), node_resource.free)
            }));
        }
        offers
    }

    /// Fails unless all get their addresses.
    async fn run(&self, pods: &[v1::PodFact]) {
        self.report(pods).await;
        self.world
            .come(pods.iter().map(|pod| (node_of(pod), pod.name.clone())))
            .await;
    }

    async fn end(&self, pod: v1::PodFact) {
        self.world
            .client
            .release(World::del(node_of(&pod), &pod.name))
            .await
            .expect("released");
        self.report(&[v1::PodFact { gone: true, ..pod }]).await;
    }

    async fn explain(&self, pod: &str) -> v1::ExplainPodResponse {
        let request = v1::ExplainPodRequest {
            cluster: "default".into(),
            namespace: "shop".into(),
            pod: pod.into(),
            stale: false,
        };
        self.world
            .client
            .explain_pod(request)
            .await
            .expect("explained")
    }

    async fn rules_not_ready(&self) -> Vec<String> {
        let listed = self
            .world
            .client
            .list_pod_networkings(Default::default())
            .await;
        let rules = listed.expect("listed").pod_networkings.into_iter();
        rules
            .filter(|rule| !rule.unservable.is_empty())
            .map(|rule| rule.name)
            .collect()
    }
}

fn node_of(pod: &v1::PodFact) -> usize {
    (1..=MODES.len())
        .find(|number| name(*number) == pod.node)
        .expect("placed")
}

/// As Kubernetes' scheduler does; false = the node offers too little.
fn place(offers: &mut Offers, pod: &mut v1::PodFact, node: usize) -> bool {
    let keys = Vec::from_iter(
        pod.requests
            .keys()
            .map(|resource| (name(node), resource.clone())),
    );
    if keys
        .iter()
        .any(|key| offers.get(key).is_none_or(|free| *free == 0))
    {
        return false;
    }
    for key in keys {
        offers.entry(key).and_modify(|free| *free -= 1);
    }
    pod.node = name(node);
    true
}

async fn bursts(seed: u64) {
    let site = Site::start(&MODES).await;
    let mut random = Random::new(seed);
    let mut pending = Vec::new();
    let mut running = Vec::new();
    let mut used = BTreeSet::new();
    for round in 0..repetitions(2, 3) {
        let mut placed = Vec::new();
        // The second offers are made before the first pods have their addresses.
        for half in 0..2 {
            for number in 0..6 {
                let app = *random.pick(&APPS);
                pending.push(site.pod(app, round * 100 + half * 10 + number).await);
            }
            // The last two come after the offers.
            site.report(&pending[..pending.len() - 2]).await;
            let mut offers = site.offers().await;
            pending.sort_by_cached_key(|_| random.any());
            for pod in &mut pending {
                let first = random.below(3) as usize;
                if (0..3).any(|step| place(&mut offers, pod, 1 + (first + step) % 3)) {
                    println!("seed {seed}, round {round}: {} on {}", pod.name, pod.node);
                    placed.push(pod.clone());
                }
            }
            pending.retain(|pod| pod.node.is_empty());
            site.report(&placed).await;
        }
        site.run(&placed).await;
        used.extend(placed.iter().map(node_of));
        running.extend(placed);
        for _ in 0..running.len() / 3 {
            site.end(running.swap_remove(random.below(running.len() as u64) as usize))
                .await;
        }
    }
    assert!(
        used.len() == MODES.len() && !pending.is_empty(),
        "seed {seed} has not filled the nodes"
    );
}

/// Promise: every pod that the offers admit gets its address, in random bursts of all classes on nodes of all modes.
/// `BERTH_SEED` repeats the pods and the scheduler's choices, but not the timing.
#[tokio::test(flavor = "multi_thread")]
async fn whatever_is_admitted_is_served() {
    let seed = std::env::var("BERTH_SEED").map(|text| text.parse().expect("a number"));
    for seed in seed.map_or(2..=repetitions(2, 9), |seed| seed..=seed) {
        bursts(seed).await;
    }
}

/// Promise: three classes take a node's three slots. A fourth is not admitted, and `explain`, an event and its rule say why, until an ENI
/// is idle. The negative control: by the count of pods alone it is admitted, and gets no address.
#[tokio::test(flavor = "multi_thread")]
async fn a_class_without_a_slot_is_kept_out_and_explained() {
    let site = Site::start(&MODES[..1]).await;
    let mut pods = Vec::new();
    for app in ["plain", "apart", "fixed"] {
        pods.push(site.pod(app, 0).await);
        site.report(&pods).await;
        assert!(
            place(&mut site.offers().await, pods.last_mut().expect("one"), 1),
            "{app}"
        );
    }
    site.run(&pods).await;
    let explained = site.explain("fixed-0").await;
    assert_eq!(explained.security_groups, ["sg-db"]);
    assert!(explained.findings.concat().contains("do not judge traffic"));

    let mut late = [site.pod("grouped", 0).await];
    site.report(&late).await;
    let mut offers = site.offers().await;
    assert!(!place(&mut offers, &mut late[0], 1));
    let why = site.explain("grouped-0").await.waits_for.expect("a cause");
    assert!(why.contains("no ENI slot is free"), "{why}");
    let found = site
        .world
        .client
        .list_troubles(Default::default())
        .await
        .expect("listed");
    assert!(
        found
            .troubles
            .iter()
            .any(|one| one.reason == "NoNodeCanServe" && one.message == why)
    );
    assert_eq!(site.rules_not_ready().await, ["grouped"]);

    let mut control = [site.pod("grouped", 1).await];
    control[0].requests.retain(|name, _| name == "berth.io/pod");
    assert!(place(&mut offers, &mut control[0], 1));
    site.report(&control).await;
    site.world.until_refused(1, "grouped-1", "slot").await;
    site.end(control[0].clone()).await;

    site.end(pods.remove(1)).await;
    assert_eq!(site.rules_not_ready().await, [""; 0]);
    assert!(place(&mut site.offers().await, &mut late[0], 1));
}
