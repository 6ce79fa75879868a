//! Nodes that nobody registers: they join as what Kubernetes says of them.

use super::cluster::{Cluster, run};
use super::samples::*;
use super::sessions::{opening, renewal};
use crate::backend::Backend;
use crate::registration::Opening;
use crate::sessions::{Opened, Renewal};
use berth_domain::Ledger;
use berth_domain::address::NetworkKind;
use berth_domain::capacity::NodeMode;
use berth_domain::command::{Command, SetNodePool};
use berth_domain::id::*;
use berth_domain::outcome::Outcome;
use berth_domain::row::{IdleSettings, Node, VSwitchChoice};
use berth_proto::v1;
use berth_proto::v1::facts_report::Report;
use berthd_allocator::sessions::{Former, Times};
use berthd_facts::{POOL_LABEL, Session, TYPE_LABEL, ZONE_LABEL};
use berthd_replica::failure::Failure;

/// Kubernetes, as its operator tells it.
pub(super) struct Kubernetes {
    session: Session,
    version: u64,
}

impl Kubernetes {
    pub(super) fn of(backend: &Backend) -> Self {
        let begin = v1::FactsBegin {
            cluster: "one".into(),
            source: "operator".into(),
            epoch: 1,
            ..v1::FactsBegin::default()
        };
        let session = backend.reads.facts().begin(&begin).expect("it leads");
        let mut kubernetes = Self {
            session,
            version: 0,
        };
        kubernetes.say(Report::Synced(v1::FactsSynced {}));
        kubernetes
    }

    pub(super) fn say(&mut self, report: Report) {
        self.version += 1;
        let (version, report) = (self.version, Some(report));
        let report = v1::FactsReport { version, report };
        self.session.report(report).expect("taken");
    }

    pub(super) fn node(&mut self, name: &str, labels: &[(&str, &str)], provider_id: &str) {
        let owned = |(key, value): &(&str, &str)| ((*key).to_owned(), (*value).to_owned());
        self.say(Report::Node(v1::NodeFact {
            name: name.into(),
            labels: labels.iter().map(owned).collect(),
            provider_id: provider_id.into(),
            ..Default::default()
        }));
    }
}

/// As an agent does that knows its machine's id alone, and remembers that boot-1 came before this one, boot-2 before boot-3.
pub(super) async fn asks(backend: &Backend, name: &str, boot: &str) -> Result<Opened, Failure> {
    let mut asks = opening(name, boot);
    asks.identity = NodeIdentity::new(&format!("machine-{name}")).ok();
    asks.machine.clone_from(&asks.identity);
    let before = if boot == "boot-3" { "boot-2" } else { "boot-1" };
    asks.former = Former::Boot(BootId::new(before).expect("a name"), 1_000);
    backend.sessions.open(asks).await
}

/// Which has the name, and remembers nothing of the node.
fn opening_of_another(name: &str) -> Opening {
    Opening {
        identity: NodeIdentity::new(name).ok(),
        ..opening(name, "boot-7")
    }
}

/// What the agent is warned of.
pub(super) async fn renews(
    backend: &Backend,
    name: &str,
    boot: &str,
    opened: &Opened,
) -> Vec<String> {
    let renewal = Renewal {
        boot: BootId::new(boot).expect("a name"),
        ..renewal(name, opened.epoch)
    };
    let renewed = backend.sessions.renew(renewal).await;
    renewed.expect("it lives").warnings
}

pub(super) async fn row(backend: &Backend, name: &str) -> Option<Node> {
    let name = NodeName::new(name).expect("a name");
    let look = move |ledger: &Ledger| ledger.node_named(&name).map(|row| (**row).clone());
    backend.reads.read(look).await.expect("it leads")
}

/// With a vSwitch of its name.
async fn make_zone(backend: &Backend, name: &str) {
    let mut create = create_vswitch(name, "10.0.1.0/24", 0);
    if let Command::CreateVSwitch(create) = &mut create.command {
        create.zone = Zone::new(name).expect("a name");
    }
    done(backend, create).await;
}

/// Pool web, with a vSwitch in zone i.
pub(super) async fn make_pool(backend: &Backend) {
    let mut create = create_vswitch("pods", "10.2.0.0/24", 1_000).command;
    if let Command::CreateVSwitch(create) = &mut create {
        create.kind = NetworkKind::Vpc;
        create.zone = Zone::new("i").expect("a name");
        create.cloud = Some(CloudVSwitchId::new("vsw-1").expect("a name"));
    }
    let Ok(Outcome::VSwitch(vswitch)) = done(backend, proposal(create)).await.result else {
        panic!("no vSwitch");
    };
    let set = SetNodePool {
        name: NodePoolName::new("web").expect("a name"),
        mode: NodeMode::Shared,
        vswitches: vec![vswitch],
        draining: Vec::new(),
        choice: VSwitchChoice::Ordered,
        security_groups: vec![SecurityGroup::new("sg-1").expect("a name")],
        idle: IdleSettings::default(),
        blocked: Vec::new(),
        eni_tags: Vec::new(),
        acceleration: false,
        network_policy: false,
        network_policy_exempt: false,
    };
    done(backend, proposal(Command::SetNodePool(set))).await;
}

pub(super) async fn relabelled(backend: &Backend) -> Vec<String> {
    let ledger = backend.reads.read(Ledger::clone).await.expect("it leads");
    let warning = |node| backend.registration.relabelled_warning(&ledger, node);
    let nodes = ledger.nodes().filter(|node| warning(node.id).is_some());
    nodes.map(|node| node.name.to_string()).collect()
}

/// Promise: a machine that Kubernetes has joins with its first session, in the zone of its label, and is known by its machine from then on. Without a
/// label it is in the zone "default". One whose zone has no vSwitch is told so; so is one that Kubernetes does not have.
#[test]
fn a_machine_of_kubernetes_joins() {
    run(async {
        let cluster = Cluster::begin_with_sessions(1, Times::default()).await;
        let (_, backend) = cluster.leader().await;
        furnish(&backend, "10.0.0.0/24", 0, &["n1"]).await;
        let mut kubernetes = Kubernetes::of(&backend);
        kubernetes.node("worker-2", &[(ZONE_LABEL, "")], "");
        kubernetes.node("worker-3", &[], "");
        kubernetes.node("worker-4", &[(ZONE_LABEL, "elsewhere")], "");
        asks(&backend, "worker-2", "boot-1")
            .await
            .expect("it joins");
        let joined = row(&backend, "worker-2").await.expect("registered");
        assert_eq!(joined.identity.as_str(), "machine-worker-2");
        assert!(joined.joined && !row(&backend, "n1").await.expect("there").joined);
        let said = [
            ("worker-3", "kubectl label node worker-3"),
            ("worker-4", "its zone elsewhere has no vSwitch"),
            ("worker-5", "berthctl node register worker-5 --zone ZONE"),
        ];
        for (name, words) in said {
            let refused = failure(asks(&backend, name, "boot-1").await);
            assert!(refused.to_string().contains(words), "{refused}");
        }
        make_zone(&backend, "default").await;
        asks(&backend, "worker-3", "boot-1")
            .await
            .expect("it joins");
        let joined = row(&backend, "worker-3").await.expect("registered");
        assert_eq!(joined.zone.as_str(), "default");
        cluster.shutdown().await;
    });
}

/// Promise: a node for secondary networks joins before there is a vSwitch, is not reported for its label, and never keeps addresses warm.
#[test]
fn a_node_for_secondary_networks_needs_no_vswitch() {
    run(async {
        let cluster = Cluster::begin_with_sessions(1, Times::default()).await;
        let (_, backend) = cluster.leader().await;
        furnish(&backend, "10.0.0.0/16", 0, &[]).await;
        let mut kubernetes = Kubernetes::of(&backend);
        for (name, label, zone) in [("worker-1", "elsewhere", "default"), ("worker-2", "", "")] {
            kubernetes.node(name, &[(ZONE_LABEL, label)], "");
            let secondary = Opening {
                secondary_only: true,
                ..opening(name, "boot-1")
            };
            backend.sessions.open(secondary).await.expect("it joins");
            let joined = row(&backend, name).await.expect("registered");
            assert_eq!((joined.zone.as_str(), joined.warm_target), (zone, 0));
        }
        assert_eq!(relabelled(&backend).await, [""; 0]);
        cluster.shutdown().await;
    });
}

/// Promise: a node that joins keeps some addresses warm, so that its pods start while no leader answers. Of a small subnet it is few or none, however many
/// nodes there are.
#[test]
fn a_node_that_joins_keeps_addresses_warm() {
    run(async {
        let cluster = Cluster::begin_with_sessions(1, Times::default()).await;
        let (_, backend) = cluster.leader().await;
        furnish(&backend, "10.0.0.0/16", 0, &[]).await;
        let mut small = create_vswitch("small", "10.1.0.0/26", 0);
        if let Command::CreateVSwitch(create) = &mut small.command {
            create.zone = Zone::new("b").expect("a name");
        }
        done(&backend, small).await;
        let mut kubernetes = Kubernetes::of(&backend);
        let mut warm = Vec::new();
        for (number, zone) in ["", "b", "b", "b", "b", "b"].into_iter().enumerate() {
            let name = format!("worker-{number}");
            kubernetes.node(&name, &[(ZONE_LABEL, zone)], "");
            asks(&backend, &name, "boot-1").await.expect("it joins");
            warm.push(row(&backend, &name).await.expect("registered").warm_target);
        }
        assert_eq!(warm, [8, 4, 2, 1, 1, 0]);
        cluster.shutdown().await;
    });
}

/// Promise: a machine whose Node names a pool joins it, as the instance that Kubernetes says, with the room of its type. What is missing, and what does not
/// fit, is said with what to do.
#[test]
fn a_machine_joins_the_pool_of_its_label() {
    run(async {
        let cluster = Cluster::begin_with_sessions(1, Times::default()).await;
        let (_, backend) = cluster.leader().await;
        // The cluster's version is there behind it.
        furnish(&backend, "10.0.0.0/24", 0, &[]).await;
        make_pool(&backend).await;
        let mut kubernetes = Kubernetes::of(&backend);
        let (zone, pool) = ((ZONE_LABEL, "i"), (POOL_LABEL, "web"));
        let large = (TYPE_LABEL, "ecs.g7.4xlarge");
        let small = (TYPE_LABEL, "ecs.g6.large");
        kubernetes.node("w-1", &[zone, pool, large], "cn-hangzhou.i-1");
        kubernetes.node("w-2", &[zone, pool, large], "");
        kubernetes.node("w-3", &[zone, (POOL_LABEL, "wbe"), large], "r.i-3");
        kubernetes.node("w-4", &[zone, pool, small], "r.i-4");
        kubernetes.node("w-5", &[zone, pool, large], "r.i-1");
        kubernetes.node("w-6", &[zone], "r.i-6");
        asks(&backend, "w-1", "boot-1").await.expect("it joins");
        let joined = row(&backend, "w-1").await.expect("registered");
        assert_eq!(joined.identity.as_str(), "i-1");
        assert_eq!((joined.eni_slots, joined.addresses_per_eni), (7, 30));
        assert!(joined.pool.is_some() && joined.joined);
        let refused = failure(backend.sessions.open(opening_of_another("w-1")).await);
        assert!(refused.to_string().contains("another machine"), "{refused}");
        let said = [
            ("w-2", "needs the spec.providerID"),
            (
                "w-3",
                "names pool wbe, which does not exist (existing pools: web)",
            ),
            ("w-4", "ecs.g6.large supports only 6 pods"),
            ("w-5", "its instance i-1 is already registered as node w-1"),
            ("w-6", "kubectl label node w-6 berth.io/pool=POOL"),
        ];
        for (name, words) in said {
            let refused = failure(asks(&backend, name, "boot-1").await);
            assert!(refused.to_string().contains(words), "{refused}");
        }
        cluster.shutdown().await;
    });
}

/// Promise: a node that has joined and is relabelled keeps its zone, and its pods their addresses; its agent is told, and so is who asks for troubles. With
/// its next boot it joins anew, unless its new labels are wrong. A node that somebody has registered is where he said.
#[test]
fn a_relabelled_node_changes_with_its_next_boot() {
    run(async {
        let cluster = Cluster::begin_with_sessions(1, Times::default()).await;
        let (_, backend) = cluster.leader().await;
        furnish(&backend, "10.0.0.0/24", 0, &["n1"]).await;
        make_zone(&backend, "b").await;
        let mut kubernetes = Kubernetes::of(&backend);
        kubernetes.node("n1", &[(ZONE_LABEL, "b")], "");
        kubernetes.node("w-1", &[(ZONE_LABEL, "")], "");
        let opened = asks(&backend, "w-1", "boot-1").await.expect("it joins");
        let mut pod = add("c1", "w-1");
        pod.session = Some(opened.epoch);
        allocate(&backend, pod).await;

        assert!(renews(&backend, "w-1", "boot-1", &opened).await.is_empty());

        kubernetes.node("w-1", &[(ZONE_LABEL, "b")], "");
        let warnings = renews(&backend, "w-1", "boot-1", &opened).await;
        assert!(
            warnings[0].contains("its Node now has zone b"),
            "{warnings:?}"
        );
        assert_eq!(relabelled(&backend).await, ["w-1"]);
        let again = asks(&backend, "w-1", "boot-1").await.expect("as before");
        assert_eq!(again.allocations.len(), 1);

        kubernetes.node("w-1", &[(ZONE_LABEL, "nowhere")], "");
        let second = asks(&backend, "w-1", "boot-2").await.expect("it stays");
        assert_eq!(row(&backend, "w-1").await.expect("there").zone.as_str(), "");
        kubernetes.node("w-1", &[(ZONE_LABEL, "b")], "");
        renews(&backend, "w-1", "boot-2", &second).await;
        asks(&backend, "w-1", "boot-3")
            .await
            .expect("it joins anew");
        assert_eq!(
            row(&backend, "w-1").await.expect("there").zone.as_str(),
            "b"
        );
        assert_eq!(row(&backend, "n1").await.expect("there").zone.as_str(), "");
        assert_eq!(relabelled(&backend).await, [""; 0]);
        cluster.shutdown().await;
    });
}

/// Promise: a node without an agent joins its pool at an ADD, and an agent can follow. Another machine with its name cannot (control).
#[test]
fn an_add_joins_a_pool() {
    run(async {
        let cluster = Cluster::begin_with_sessions(1, Times::default()).await;
        let (_, backend) = cluster.leader().await;
        furnish(&backend, "10.0.0.0/24", 0, &[]).await;
        make_pool(&backend).await;
        let labels = [
            (ZONE_LABEL, "i"),
            (POOL_LABEL, "web"),
            (TYPE_LABEL, "ecs.g7.4xlarge"),
        ];
        let mut kubernetes = Kubernetes::of(&backend);
        kubernetes.say(Report::Node(v1::NodeFact {
            name: "w-1".into(),
            labels: labels.map(|(key, value)| (key.into(), value.into())).into(),
            provider_id: "cn-hangzhou.i-1".into(),
            boot_id: "boot-2".into(),
            ..Default::default()
        }));
        let mut request = add("c1", "w-1");
        let refused = failure(backend.registration.join_at_add(&request).await);
        assert!(
            refused.to_string().contains("different boot ID"),
            "{refused}"
        );
        request.boot = BootId::new("boot-2").expect("a name");
        backend
            .registration
            .join_at_add(&request)
            .await
            .expect("it joins");
        let joined = row(&backend, "w-1").await.expect("registered");
        assert_eq!((joined.identity.as_str(), joined.eni_slots), ("i-1", 7));
        asks(&backend, "w-1", "boot-2").await.expect("a session");
        assert_eq!(row(&backend, "w-1").await, Some(joined));
        cluster.shutdown().await;
    });
}
