use super::*;
use berth_domain::command::{
    Bind, BindClaim, Command, Header, SetClaimTemplate, SetClusterVersion,
};
use berth_domain::id::*;
use berth_domain::row::{ClaimTemplate, Overflow, Policy};
use berth_domain::version::V13;
use berth_proto::v1::{self, facts_report::Report};
use berthd_facts::{OPERATOR_EPOCH_MIN, Session};
use berthd_replica::samples::{self, add_pod, create_vswitch, ip, proposal, register_node};

/// The time at which the pods and the Node are created.
const START_MS: u64 = 10_000_000;
const DB: &str = "StatefulSet/db";
const KEEP: (&str, &str) = ("berth.io/static-address", "keep");
const OTHER_NETWORKS_ADDRESS: &str = "10.244.0.2";

/// A ledger with the node n1, and the operator's reports. Berth runs beside another network.
struct World {
    ledger: Ledger,
    facts: Facts,
    session: Session,
    version: u64,
}

fn cluster() -> ClusterName {
    samples::key("any").cluster
}

fn pod(name: &str, owner: &str, address: &str) -> v1::PodFact {
    v1::PodFact {
        namespace: "web".into(),
        name: name.into(),
        node: "n1".into(),
        owner: owner.into(),
        addresses: Some(v1::PodAddresses {
            status: address.split_whitespace().map(String::from).collect(),
            created_wall_ms: START_MS,
            ..Default::default()
        }),
        ..Default::default()
    }
}

fn with_annotation(pod: v1::PodFact, (key, value): (&str, &str)) -> v1::PodFact {
    v1::PodFact {
        annotations: [(key.into(), value.into())].into(),
        ..pod
    }
}

impl World {
    fn new() -> Self {
        let facts = Facts::new(samples::stopped_clock());
        facts.lead([]);
        let begin = v1::FactsBegin {
            cluster: cluster().to_string(),
            epoch: OPERATOR_EPOCH_MIN,
            ..Default::default()
        };
        let mut world = Self {
            ledger: Ledger::new(ClusterId::new("test").expect("a name")),
            session: facts.begin(&begin).expect("begun"),
            facts,
            version: 0,
        };
        world.apply(Command::SetClusterVersion(SetClusterVersion { to: V13 }));
        world.apply(create_vswitch("a", "10.0.0.0/24", 1_000).command);
        world.apply(register_node("n1", 0).command);
        let beside = v1::BesideFact {
            cidrs: vec!["10.244.0.0/16".into()],
            opt_in_namespaces: vec!["web".into()],
            ..Default::default()
        };
        world.report(Report::Workload(v1::WorkloadFact {
            network: Some(v1::ClusterNetworkFact {
                beside: Some(beside),
                ..Default::default()
            }),
            ..Default::default()
        }));
        world.report(Report::Node(v1::NodeFact {
            name: "n1".into(),
            created_wall_ms: START_MS,
            ..Default::default()
        }));
        world.report(Report::Synced(v1::FactsSynced {}));
        world
    }

    fn apply(&mut self, command: Command) {
        let header = Header {
            ledger_time_ms: 0,
            wall_time_ms: START_MS,
        };
        let answers = self.ledger.apply(&header, vec![proposal(command)]).answers;
        assert!(answers[0].result.is_ok(), "{answers:?}");
    }

    fn report(&mut self, report: Report) {
        self.version += 1;
        let report = v1::FactsReport {
            version: self.version,
            report: Some(report),
        };
        self.session.report(report).expect("taken");
    }

    fn vswitch(&self) -> VSwitchId {
        self.ledger.vswitches().next().expect("one").id
    }

    /// Gives the pod the address in its status, and reports it. With an annotation, the pod gets a
    /// claim of its own.
    fn start(&mut self, pod: v1::PodFact) {
        let add = add_pod(&pod.name, "n1", &pod.name);
        let claim = if pod.annotations.is_empty() {
            BindClaim::None
        } else {
            BindClaim::New {
                name: ClaimName::of_sandbox(&add.key, &add.pod, V13),
                policy: Policy::Never,
            }
        };
        let uid = add.pod.uid.to_string();
        let node = self.ledger.nodes().next().expect("one").id;
        self.apply(Command::Bind(Bind {
            key: add.key.into(),
            node,
            boot: add.boot,
            invoked_at_ms: 1,
            pod: add.pod,
            vswitch: self.vswitch(),
            eni: None,
            addresses: vec![ip(&pod.addresses.as_ref().expect("a status").status[0])],
            claim,
            parameters: [0; 16],
            session: None,
            owners: None,
            machine: None,
        }));
        self.report(Report::Pod(v1::PodFact { uid, ..pod }));
    }

    /// Applies an IPClaimTemplate for the workload, whose slots have addresses that no pod has.
    fn create_template(&mut self, workload: &str, slots: u32, created_wall_ms: u64) {
        let template = ClaimTemplate {
            name: ClaimTemplateName {
                cluster: cluster(),
                namespace: Namespace::new("web").expect("a name"),
                name: TemplateName::new("db").expect("a name"),
            },
            workload: WorkloadName::new(workload).expect("a name"),
            selector: None,
            vswitch: self.vswitch(),
            slots,
            overflow: Overflow::Wait,
            policy: Policy::Never,
            ranges: Vec::new(),
            security_groups: Vec::new(),
        };
        let addresses = (0..slots).map(|slot| ip(&format!("10.0.0.5{slot}")));
        self.apply(Command::SetClaimTemplate(SetClaimTemplate {
            template,
            addresses: addresses.collect(),
            adopted: Vec::new(),
        }));
        self.report(Report::Workload(v1::WorkloadFact {
            namespace: "web".into(),
            name: "IPClaimTemplate/db".into(),
            declared: Some(v1::DeclaredFact {
                state: v1::DeclaredState::Applied.into(),
                created_wall_ms,
                workload: workload.into(),
                ..Default::default()
            }),
            ..Default::default()
        }));
    }

    /// Returns the names of the pods that are early at this age, if Berth serves the node `served`.
    fn early(&self, age_ms: u64, served: &str) -> Vec<String> {
        let arrivals = Arrivals::of(&self.facts, cluster(), START_MS + age_ms);
        let pods = arrivals.early_pods(&self.ledger, &self.facts, &[served.into()].into());
        pods.into_iter().map(|pod| pod.name).collect()
    }
}

/// Promise: a pod that was created just before its template is early, with or without a claim of
/// its own. Controls: an older pod, a replacement, an old install, a Job and a pod without a slot.
#[test]
fn a_pod_just_before_its_template_is_early() {
    let plain = || pod("db-0", DB, "10.0.0.9");
    let job = pod("db-x7k2p", "Job/db", "10.0.0.9");
    let too_late_ms = START_MS + HEAD_START_MS + 1;
    for (pod, template_wall_ms, age_ms, is_early) in [
        (plain(), START_MS, 0, true),
        (with_annotation(plain(), KEEP), START_MS, 0, true),
        (plain(), START_MS + HEAD_START_MS, HEAD_START_MS, true),
        (plain(), too_late_ms, HEAD_START_MS + 1, false),
        (plain(), START_MS - 1_000, 0, false),
        (plain(), START_MS, NEW_FOR_MS, false),
        (job, START_MS, 0, false),
        (pod("db-1", DB, "10.0.0.9"), START_MS, 0, false),
    ] {
        let mut world = World::new();
        world.start(pod.clone());
        assert!(world.early(age_ms, "n1").is_empty(), "{pod:?}");
        world.create_template(&pod.owner, 1, template_wall_ms);
        let expected = Vec::from_iter(is_early.then(|| pod.name.clone()));
        let early = world.early(age_ms, "n1");
        assert_eq!(early, expected, "{pod:?} {template_wall_ms} {age_ms}");
    }
}

/// Promise: a workload loses its second pod only once the first one has been replaced.
#[test]
fn a_workload_loses_one_pod_at_a_time() {
    let mut world = World::new();
    world.start(pod("db-0", DB, "10.0.0.8"));
    world.start(pod("db-1", DB, "10.0.0.9"));
    world.create_template(DB, 2, START_MS);
    assert_eq!(world.early(0, "n1"), ["db-0"]);

    let mut evicted = pod("db-0", DB, "10.0.0.8");
    evicted.addresses.get_or_insert_default().is_terminating = true;
    let replacement = |address| v1::PodFact {
        uid: "new".into(),
        ..pod("db-0", DB, address)
    };
    for busy in [evicted, replacement("")] {
        world.report(Report::Pod(busy));
        assert!(world.early(0, "n1").is_empty());
    }
    world.report(Report::Pod(replacement("10.0.0.50")));
    assert_eq!(world.early(0, "n1"), ["db-1"]);
}

/// Promise: a static pod on the other network is early once Berth serves its new node. Controls:
/// another node, an old Node, a new pod, a dynamic or bare pod, and a namespace that is not chosen.
#[test]
fn a_static_pod_of_the_other_network_is_early() {
    let dynamic = || pod("db-0", DB, OTHER_NETWORKS_ADDRESS);
    let keeping = || with_annotation(dynamic(), KEEP);
    let chosen = with_annotation(dynamic(), ("berth.io/vswitch", "a"));
    let bare = v1::PodFact {
        owner: String::new(),
        ..keeping()
    };
    let not_chosen = v1::PodFact {
        namespace: "shop".into(),
        ..keeping()
    };
    for (pod, age_ms, served, is_early) in [
        (keeping(), OTHER_NETWORK_AGE_MS, "n1", true),
        (keeping(), OTHER_NETWORK_AGE_MS, "n2", false),
        (keeping(), NEW_FOR_MS, "n1", false),
        (keeping(), OTHER_NETWORK_AGE_MS - 1, "n1", false),
        (chosen, OTHER_NETWORK_AGE_MS, "n1", false),
        (bare, OTHER_NETWORK_AGE_MS, "n1", false),
        (not_chosen, OTHER_NETWORK_AGE_MS, "n1", false),
    ] {
        let mut world = World::new();
        world.report(Report::Pod(pod.clone()));
        let early = world.early(age_ms, served);
        assert_eq!(
            early.len(),
            usize::from(is_early),
            "{pod:?} {age_ms} {served}"
        );
    }
}
