//! The stream of a node's NetworkPolicy rules, over the wire.

use crate::facts::Source;
use crate::harness::*;
use crate::network::{client, restored};
use crate::three::{Plan, leader};
use berth_client::Client;
use berth_policy::NodeState;
use berth_proto::v1::facts_report::Report;
use berth_proto::v1::{self, NetworkPolicyMode, RefusalCode};
use tokio::time::timeout;
use tonic::Streaming;

/// What an agent does with its stream.
pub struct Node {
    stream: Streaming<v1::PolicyUpdate>,
    pub state: NodeState,
    snapshots: usize,
}

impl Node {
    pub async fn watch(client: &Client, node: &str) -> Self {
        let request = v1::WatchPoliciesRequest {
            node: node.into(),
            ..Default::default()
        };
        Self {
            stream: client.watch_policies(request).await.expect("a stream"),
            state: NodeState::default(),
            snapshots: 0,
        }
    }

    /// A new stream of a node that has rules, and that never acknowledges.
    pub async fn resume(client: &Client, node: &str, state: NodeState) -> Self {
        let request = v1::WatchPoliciesRequest {
            node: node.into(),
            held: Some(state.held_peers()),
            acknowledges: true,
            shares_rules: true,
        };
        let stream = client.watch_policies(request).await.expect("a stream");
        Self {
            stream,
            state,
            snapshots: 0,
        }
    }

    async fn next(&mut self) -> v1::PolicyUpdate {
        let update = timeout(PATIENCE, self.stream.message())
            .await
            .expect("in time");
        let update = update.expect("no error").expect("no end");
        self.snapshots += usize::from(update.begins_snapshot);
        self.state.apply(&update);
        update
    }

    /// Reads at least one update.
    pub async fn until(&mut self, holds: impl Fn(&Self) -> bool) {
        let reached = async { while !(self.next().await.synced && holds(self)) {} };
        assert!(timeout(PATIENCE, reached).await.is_ok(), "{:?}", self.state);
    }

    /// The first heartbeat comes after a few seconds.
    async fn gets_nothing(&mut self) {
        assert_eq!(self.next().await, v1::PolicyUpdate::default());
    }

    /// Whether web/db admits this address.
    pub fn admits(&self, address: &str) -> bool {
        let rules = &self.state.pods[&("web".into(), "db".into())].ingress;
        let address = address.parse().expect("an address");
        rules
            .as_ref()
            .is_none_or(|rules| self.state.allows(rules, address, 6, 5432))
    }
}

/// A complete list. Without a mode, the source does not report NetworkPolicies.
pub async fn list(
    berthd: &Berthd,
    cluster: &str,
    mode: Option<NetworkPolicyMode>,
    facts: Vec<Report>,
) -> Source {
    let begin = v1::FactsBegin {
        cluster: cluster.into(),
        source: "test".into(),
        epoch: 1,
        reports_network_policies: mode.is_some(),
        network_policy_mode: mode.unwrap_or_default().into(),
        ..Default::default()
    };
    let mut source = Source::begin_with(berthd, begin).await.expect("begun");
    for fact in facts
        .into_iter()
        .chain([Report::Synced(v1::FactsSynced {})])
    {
        source.say(fact).await.expect("taken");
    }
    source
}

/// In namespace "web" on worker-1, with its name as the label "app".
pub fn pod(name: &str) -> v1::PodFact {
    v1::PodFact {
        namespace: "web".into(),
        name: name.into(),
        uid: format!("uid-of-{name}"),
        node: "worker-1".into(),
        labels: [("app".into(), name.into())].into(),
        ..Default::default()
    }
}

/// Only "front" may reach "db".
pub fn policy() -> v1::NetworkPolicyFact {
    let app = |name: &str| {
        let (key, operator, values) = ("app".into(), "In".into(), vec![name.into()]);
        let requirements = vec![v1::PolicyRequirement {
            key,
            operator,
            values,
        }];
        Some(v1::PolicySelector { requirements })
    };
    let peers = vec![v1::PolicyPeer {
        pods: app("front"),
        ..Default::default()
    }];
    let rules = vec![v1::PolicyRule {
        peers,
        ports: vec![],
    }];
    v1::NetworkPolicyFact {
        namespace: "web".into(),
        name: "db".into(),
        pods: app("db"),
        ingress: Some(v1::PolicyRules { rules }),
        ..Default::default()
    }
}

pub fn shop() -> Vec<Report> {
    vec![
        Report::Pod(pod("db")),
        Report::Pod(pod("front")),
        Report::NetworkPolicy(policy()),
    ]
}

pub const ENFORCE: Option<NetworkPolicyMode> = Some(NetworkPolicyMode::Enforce);

/// The address, and the bind's generation.
pub async fn bind(client: &Client, request: v1::AllocateRequest) -> (String, u64) {
    let mut bound = client.allocate(request).await.expect("an address");
    (bound.addresses.remove(0).address, bound.generation)
}

/// Promise: an address is in a set from its bind to its release, and only for the very pod that it was bound for.
#[tokio::test]
async fn addresses_follow_the_ledger_and_the_uid() {
    let folder = directory();
    let berthd = Berthd::dev(folder.path(), &[]);
    let client = client(&[&berthd]);
    world(&mut berthd.admin().await, "10.0.3.0/24").await;
    let mut source = list(&berthd, "main", ENFORCE, shop()).await;
    let mut node = Node::watch(&client, "worker-1").await;
    node.until(|node| node.state.pods.len() == 2).await;
    assert_eq!(node.state.settings.ingress_namespaces, ["web"]);

    let (front, generation) = bind(&client, add("front")).await;
    node.until(|node| node.state.revision >= generation).await;
    assert!(node.admits(&front));
    let (stranger, generation) = bind(&client, add("stranger")).await;
    node.until(|node| node.state.revision >= generation).await;
    assert!(!node.admits(&stranger));

    let successor = v1::PodFact {
        uid: "another".into(),
        ..pod("front")
    };
    let ended = v1::PodFact {
        no_address: true,
        ..pod("front")
    };
    let deleted = v1::PodFact {
        gone: true,
        ..pod("front")
    };
    for fact in [successor, ended, deleted] {
        source.say(Report::Pod(fact)).await.expect("taken");
        node.until(|node| !node.admits(&front)).await;
        source.say(Report::Pod(pod("front"))).await.expect("taken");
        node.until(|node| node.admits(&front)).await;
    }
    client.release(del("front")).await.expect("released");
    node.until(|node| !node.admits(&front)).await;
    let gone = v1::NetworkPolicyFact {
        gone: true,
        ..policy()
    };
    source
        .say(Report::NetworkPolicy(gone))
        .await
        .expect("taken");
    node.until(|node| node.admits(&stranger) && node.state.sets.is_empty())
        .await;
    assert_eq!(node.snapshots, 1);
}

/// Promise: neither a source that knows no policies nor another cluster's list opens a node. The next full list counts.
#[tokio::test]
async fn only_the_own_clusters_policies_count() {
    let folder = directory();
    let berthd = Berthd::dev(folder.path(), &[]);
    let client = client(&[&berthd]);
    world(&mut berthd.admin().await, "10.0.3.0/24").await;
    let _first = list(&berthd, "main", ENFORCE, shop()).await;
    let mut node = Node::watch(&client, "worker-1").await;
    node.until(|node| !node.admits("192.0.2.1")).await;

    let elsewhere = v1::PodFact {
        node: "far-1".into(),
        ..pod("front")
    };
    let _other = list(&berthd, "other", ENFORCE, vec![Report::Pod(elsewhere)]).await;
    let _old = list(&berthd, "main", None, vec![Report::Pod(pod("db"))]).await;
    let mut foreign = add("front");
    foreign.attachment.get_or_insert_default().cluster = "other".into();
    let (foreign, generation) = bind(&client, foreign).await;
    node.until(|node| node.state.revision >= generation).await;
    assert!(!node.admits(&foreign) && node.state.pods.len() == 2);
    let mut restarted = Node::watch(&client, "worker-1").await;
    restarted.gets_nothing().await;

    let _new = list(&berthd, "main", ENFORCE, vec![Report::Pod(pod("db"))]).await;
    for node in [&mut node, &mut restarted] {
        node.until(|node| node.admits(&foreign) && node.state.pods.len() == 1)
            .await;
    }
}

/// Promise: a deposed leader ends its streams, and the next one sends nothing before it has facts.
#[tokio::test]
async fn a_new_leader_waits_for_facts() {
    let plan = Plan::new(3);
    let all = plan.begin();
    let all: Vec<_> = all.iter().collect();
    let (old, client) = (leader(&all).await, client(&all));
    world(&mut all[old].admin().await, "10.0.3.0/24").await;
    let _source = list(all[old], "main", ENFORCE, shop()).await;
    let (front, _) = bind(&client, add("front")).await;
    let mut before = Node::watch(&client, "worker-1").await;
    before.until(|node| node.admits(&front)).await;

    client
        .transfer_leadership(Default::default())
        .await
        .expect("handed over");
    let ended = loop {
        if let Err(status) = timeout(PATIENCE, before.stream.message())
            .await
            .expect("in time")
            .map(Option::unwrap)
        {
            break status;
        }
    };
    assert_eq!(refusal(&ended).code(), RefusalCode::NotLeader);
    let mut after = Node::watch(&client, "worker-1").await;
    after.gets_nothing().await;
    let _source = list(all[leader(&all).await], "main", ENFORCE, shop()).await;
    after.until(|node| node.snapshots == 1).await;
    assert_eq!(
        (after.state.pods, after.state.sets),
        (before.state.pods, before.state.sets)
    );
}

/// Promise: after a restore a node keeps its rules until the nodes have reported, and then gets the pods that the backup lacked.
#[tokio::test]
async fn a_restored_ledger_ends_no_connection() {
    let (first, second) = (directory(), directory());
    let lost = Berthd::dev(first.path(), &[]);
    world(&mut lost.admin().await, "10.0.3.0/24").await;
    let berthd = restored(&lost, second.path()).await;
    let client = client(&[&berthd]);
    let _source = list(&berthd, "main", ENFORCE, shop()).await;
    let mut node = Node::watch(&client, "worker-1").await;
    node.gets_nothing().await;

    let front = add("front");
    let live = vec![v1::LiveSandbox {
        attachment: front.attachment,
        pod: front.pod,
        addresses: vec!["10.0.3.77".into()],
        ..Default::default()
    }];
    let report = v1::NodeReportRequest {
        node: front.node,
        boot_id: front.boot_id,
        live,
        ..Default::default()
    };
    client.node_report(report).await.expect("taken");
    node.until(|node| node.snapshots == 1).await;
    assert!(node.admits("10.0.3.77") && !node.admits("10.0.3.78"));
}

/// Promise: a pool's nodes get their rules although its old flag is false, until the pool is exempt.
#[tokio::test]
async fn a_pool_can_opt_out() {
    let folder = directory();
    let berthd = Berthd::dev(folder.path(), &[]);
    let client = client(&[&berthd]);
    let pods = v1::CreateVSwitchRequest {
        ipv4_gateway: String::new(),
        network_kind: "vpc".into(),
        cloud_id: "vsw-pods".into(),
        ..vswitch("pods", "10.0.4.0/24")
    };
    client.create_vswitch(pods).await.expect("a vSwitch");
    let pool = |network_policy_exempt| v1::SetNodePoolRequest {
        name: "web".into(),
        mode: "shared".into(),
        vswitches: vec!["pods".into()],
        security_groups: vec!["sg-one".into()],
        network_policy_exempt,
        ..Default::default()
    };
    client.set_node_pool(pool(false)).await.expect("a pool");
    let member = v1::RegisterNodeRequest {
        instance_type: "ecs.g6.xlarge".into(),
        allow_few_pods: true,
        pool: "web".into(),
        ..node("worker-1")
    };
    client.register_node(member).await.expect("a node");
    let _source = list(&berthd, "main", ENFORCE, shop()).await;
    let mut node = Node::watch(&client, "worker-1").await;
    node.until(|node| !node.admits("192.0.2.1")).await;
    for is_exempt in [true, false] {
        let set = client.set_node_pool(pool(is_exempt)).await.expect("set");
        assert_eq!(set.network_policy_exempt, is_exempt);
        node.until(|node| node.state.settings.exempt == is_exempt)
            .await;
        assert_eq!(node.admits("192.0.2.1"), is_exempt);
    }
}
