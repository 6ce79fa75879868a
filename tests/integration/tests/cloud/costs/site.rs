//! Builds a cluster in which the objects that the questions name lie between two halves of
//! unrelated data, both in the history and in the order of addresses.

use crate::periods::NO_ROUNDS;
use crate::world::{World, name, now_ms, region, until_added};
use berth_client::{FactsSession, FactsSource};
use berth_proto::v1;
use berth_proto::v1::facts_report::Report;
use berth_testkit::berthctl::{self, Answer};
use berth_testkit::http;
use berth_testkit::polling::{PATIENCE, eventually};
use futures::future::join_all;
use std::fmt;

const INSTANCE_TYPE: &str = "ecs.g7.4xlarge";

/// The commands that create the objects to ask about, apart from pods.
const COMMANDS: &[&str] = &[
    "vswitch create lan --zone a --cidr 10.0.3.0/24 --cooling 24h",
    "node register rack-a --zone a",
    "claim create shop/db-0 --vswitch lan --address 10.0.3.7 --reason firewall",
    "claim create shop/key=vip --vswitch lan",
    "claim create shop/cache-0 --vswitch lan --policy ttl=50m",
    "claim template set shop/api --workload Deployment/api --slots 2 --vswitch lan",
    "reservation set 10.0.3.200-210 --owner storage",
    "quota set shop --addresses 500",
    "bgp set tor --my-asn 65001 --peer-asn 65000 --peer-address 192.168.1.1",
];

pub struct Site {
    world: World,
    metrics_address: String,
    /// The text that replaces each variable in a question.
    variables: Vec<(&'static str, String)>,
    _facts: FactsSession,
}

#[derive(Clone, Copy)]
pub struct Cost {
    pub rows: u64,
    pub blocks: u64,
}

impl fmt::Display for Cost {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} rows and {} blocks", self.rows, self.blocks)
    }
}

impl Site {
    /// Starts a server, and fills it. Each half of the unrelated data has `groups` groups. A group
    /// has `pods` pods, and a few nodes, claims and reservations.
    pub async fn build(groups: usize, pods: usize) -> Self {
        let mut world =
            World::start_with(region(1 + 2 * groups, INSTANCE_TYPE), 1, NO_ROUNDS).await;
        world.furnish(0, INSTANCE_TYPE, "shared").await;
        let other_pool = v1::SetNodePoolRequest {
            name: "other".into(),
            ..World::pool(&["pods"], "shared")
        };
        world
            .client
            .set_node_pool(other_pool)
            .await
            .expect("a pool");
        run(
            &world,
            "vswitch create low --zone b --cidr 9.0.0.0/16 --cooling 24h",
        );
        run(
            &world,
            "vswitch create high --zone c --cidr 11.0.0.0/16 --cooling 24h",
        );

        let mut facts = add_unrelated(&world, 0..groups, "low", pods).await;
        facts.extend(add_subjects(&world).await);
        let middle = next_millisecond().await;
        facts.extend(add_unrelated(&world, groups..2 * groups, "high", pods).await);
        let end = next_millisecond().await;
        facts.push(add_pod(&world, "rack-a", "shop", "web-2").await);
        run(&world, "policy set db --pod-labels app=db --vswitch lan");

        let source = FactsSource::new("default", "test");
        let facts = source.start(world.client.clone(), facts);
        facts.settled(PATIENCE).await.expect("the facts arrive");
        let eni = world
            .enis()
            .await
            .into_iter()
            .find(|eni| eni.node == name(1));
        let site = Self {
            metrics_address: world.cluster.members()[0].http().to_owned(),
            variables: vec![
                ("$MIDDLE", middle),
                ("$END", end),
                ("$ENI", eni.expect("an ENI").id),
            ],
            world,
            _facts: facts,
        };
        // The first questions after a server's start read the changes of vSwitches and nodes into
        // memory.
        site.ask("holdings 10.0.3.7");
        site.ask("whohas 10.0.3.200 --at $MIDDLE");
        site
    }

    /// Runs `berthctl` with these arguments, and returns what the server read to answer it.
    pub fn ask(&self, question: &str) -> Cost {
        let mut line = question.to_owned();
        for (variable, text) in &self.variables {
            line = line.replace(variable, text);
        }
        let before = self.total_cost();
        run(&self.world, &line);
        self.cost_since(before)
    }

    pub async fn repeat_del_without_node(&self) -> Cost {
        let before = self.total_cost();
        let request = v1::ReleaseRequest {
            node: String::new(),
            ..World::del(0, "web-0")
        };
        self.world.client.release(request).await.expect("a DEL");
        self.cost_since(before)
    }

    fn total_cost(&self) -> Cost {
        let response = http::get(&self.metrics_address, "/costs");
        let totals = response
            .lines()
            .last()
            .and_then(|line| line.split_once(' '));
        let (rows, blocks) = totals.expect("a debug build serves /costs");
        Cost {
            rows: rows.parse().expect("a number"),
            blocks: blocks.parse().expect("a number"),
        }
    }

    fn cost_since(&self, before: Cost) -> Cost {
        let after = self.total_cost();
        Cost {
            rows: after.rows - before.rows,
            blocks: after.blocks - before.blocks,
        }
    }
}

fn run(world: &World, line: &str) {
    let mut command = berthctl::command(&world.cluster.endpoints());
    command
        .env("USER", "ada")
        .args(line.split(' '))
        .args(["--timeout", "100s"]);
    // Other tasks of this runtime serve the simulated cloud, which a command may need.
    let answer = tokio::task::block_in_place(|| Answer::of(&mut command));
    assert_eq!(answer.exit, 0, "berthctl {line}: {}", answer.stderr);
}

/// Returns a time that is later than all events so far, and earlier than all that follow.
async fn next_millisecond() -> String {
    let time_ms = now_ms() + 1;
    eventually("the clock advances", async || now_ms() > time_ms).await;
    time_ms.to_string()
}

/// Creates the objects that the questions name, and returns Kubernetes' facts about them.
async fn add_subjects(world: &World) -> Vec<Report> {
    for line in COMMANDS {
        run(world, line);
    }
    let mut facts = vec![add_agent(world, "gateway", "192.168.0.5").await];
    for pod in ["db-0", "web-1"] {
        facts.push(add_pod(world, "rack-a", "shop", pod).await);
    }
    facts.push(add_pod(world, "rack-a", "crowd", "guest-0").await);
    for pod in ["web-0", "cache-0"] {
        add_pod(world, "rack-a", "shop", pod).await;
        delete_pod(world, "rack-a", pod).await;
    }
    let mut in_other_cluster = add_request("rack-a", "tools", "probe-0");
    in_other_cluster.attachment.as_mut().expect("a key").cluster = "edge".into();
    until_added(world.client.clone(), in_other_cluster).await;
    world.node(1, INSTANCE_TYPE).await;
    facts.push(add_pod(world, &name(1), "shop", "cloud-0").await);
    facts.extend([node_fact("rack-a"), node_fact(&name(1))]);
    world.until_quiet().await;
    facts
}

async fn add_unrelated(
    world: &World,
    groups: std::ops::Range<usize>,
    vswitch: &str,
    pods: usize,
) -> Vec<Report> {
    let facts = join_all(groups.map(|group| add_group(world, group, vswitch, pods))).await;
    world.until_quiet().await;
    facts.concat()
}

async fn add_group(world: &World, group: usize, vswitch: &str, pods: usize) -> Vec<Report> {
    let client = &world.client;
    let (zone, network) = if vswitch == "low" {
        ("b", "9.0")
    } else {
        ("c", "11.0")
    };
    let node = format!("rack-{group}");
    let routed = v1::RegisterNodeRequest {
        name: node.clone(),
        zone: zone.into(),
        ..Default::default()
    };
    client.register_node(routed).await.expect("a node");
    let in_cloud = v1::RegisterNodeRequest {
        name: name(2 + group),
        zone: "cn-hangzhou-i".into(),
        identity: format!("i-{}", 2 + group),
        instance_type: INSTANCE_TYPE.into(),
        pool: "other".into(),
        ..Default::default()
    };
    client.register_node(in_cloud).await.expect("a node");
    let reservation = v1::ReserveRequest {
        range: format!("{network}.255.{group}"),
        owner: "printers".into(),
        ..Default::default()
    };
    client.reserve(reservation).await.expect("a reservation");
    let mut facts = vec![add_pod(world, &name(2 + group), "crowd", &format!("vm-{group}")).await];
    facts.extend([node_fact(&node), node_fact(&name(2 + group))]);
    for number in 0..2 {
        let address = format!("172.16.{group}.{}", 1 + number);
        facts.push(add_agent(world, &format!("agent-{group}-{number}"), &address).await);
    }
    for number in 0..pods {
        // Long names make large events, so that a few hundred of them fill many blocks of the
        // history.
        let pod = format!("job-{}-{group}-{number}", "x".repeat(100));
        let namespace = if number % 2 == 0 {
            "crowd".into()
        } else {
            format!("team-{group}")
        };
        if number % 4 == 1 {
            let claim = v1::CreateClaimRequest {
                cluster: "default".into(),
                namespace: namespace.clone(),
                pod: pod.clone(),
                vswitch: vswitch.into(),
                ..Default::default()
            };
            client.create_claim(claim).await.expect("a claim");
        }
        let fact = add_pod(world, &node, &namespace, &pod).await;
        if number % 3 == 2 {
            delete_pod(world, &node, &pod).await;
        } else {
            facts.push(fact);
        }
    }
    facts
}

/// Registers a node whose agent has a session and has reported this address.
async fn add_agent(world: &World, node: &str, address: &str) -> Report {
    let client = &world.client;
    let registration = v1::RegisterNodeRequest {
        name: node.into(),
        zone: "b".into(),
        ..Default::default()
    };
    client.register_node(registration).await.expect("a node");
    let opening = v1::OpenSessionRequest {
        node: node.into(),
        boot_id: format!("boot-of-{node}"),
        ..Default::default()
    };
    let session = client
        .open_session(opening.clone())
        .await
        .expect("a session");
    let renewal = v1::RenewSessionRequest {
        node: opening.node,
        boot_id: opening.boot_id,
        epoch: session.epoch,
        endpoint: Some(v1::NodeEndpoint {
            addresses: vec![address.into()],
            ..Default::default()
        }),
        ..Default::default()
    };
    client.renew_session(renewal).await.expect("a renewal");
    node_fact(node)
}

/// Returns the fact that Kubernetes has this Node. Without it, the leader would take the node for
/// deleted, and release its pods' addresses in the middle of a slow run.
fn node_fact(node: &str) -> Report {
    Report::Node(v1::NodeFact {
        name: node.into(),
        ..Default::default()
    })
}

/// Returns a pod's UID, which must be shorter than the longest names.
fn uid(pod: &str) -> String {
    format!("uid-{}", pod.replace('x', ""))
}

fn add_request(node: &str, namespace: &str, pod: &str) -> v1::AllocateRequest {
    let mut request = World::add(0, pod);
    request.node = node.into();
    request.pod = Some(v1::PodIdentity {
        namespace: namespace.into(),
        name: pod.into(),
        uid: uid(pod),
    });
    request
}

async fn add_pod(world: &World, node: &str, namespace: &str, pod: &str) -> Report {
    until_added(world.client.clone(), add_request(node, namespace, pod)).await;
    Report::Pod(v1::PodFact {
        namespace: namespace.into(),
        name: pod.into(),
        uid: uid(pod),
        node: node.into(),
        ..Default::default()
    })
}

async fn delete_pod(world: &World, node: &str, pod: &str) {
    let request = v1::ReleaseRequest {
        node: node.into(),
        ..World::del(0, pod)
    };
    world.client.release(request).await.expect("a DEL");
}
