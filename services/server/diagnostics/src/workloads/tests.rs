use super::*;
use berth_domain::command::{
    Bind, BindClaim, Command, CreateClaim, Header, NoteOwners, Proof, Release, SetClusterVersion,
};
use berth_domain::id::*;
use berth_domain::row::{LabelSelector, Overflow, Policy};
use berth_domain::version::V9;
use berth_proto::v1::{self, WorkloadFact, facts_report::Report};
use berthd_facts::{OPERATOR_EPOCH_MIN, Session};
use berthd_replica::samples::{self, add_pod, create_vswitch, ip, proposal, register_node};

const WALL_MS: u64 = 1_000;

/// A ledger whose commands were all applied at ledger time 0, and an operator that has listed one namespace.
struct World {
    ledger: Ledger,
    facts: Facts,
    session: Option<Session>,
    version: u64,
    claim: ClaimName,
}

impl World {
    fn new() -> Self {
        let add = add_pod("c1", "n1", "db-0");
        let facts = Facts::new(samples::stopped_clock());
        facts.lead([]);
        let begin = v1::FactsBegin {
            cluster: add.key.cluster.to_string(),
            epoch: OPERATOR_EPOCH_MIN,
            ..Default::default()
        };
        let mut world = Self {
            ledger: Ledger::new(ClusterId::new("test").expect("a name")),
            session: facts.begin(&begin).ok(),
            facts,
            version: 0,
            claim: ClaimName::of_sandbox(&add.key, &add.pod, V9),
        };
        world.apply(Command::SetClusterVersion(SetClusterVersion { to: V9 }));
        world.apply(create_vswitch("a", "10.0.0.0/24", 1_000).command);
        world.apply(register_node("n1", 0).command);
        world.namespace(false);
        world.say(Report::Synced(v1::FactsSynced {}));
        world
    }

    /// The claim is that of the key "bank", and the operator reads CronJobs.
    fn with_key() -> Self {
        let mut world = Self::new();
        world.claim.identity = ClaimIdentity::Key(ClaimKey::new("bank").expect("a key"));
        world.say(Report::Workload(WorkloadFact {
            name: "CronJob/".into(),
            ..Default::default()
        }));
        world
    }

    fn apply(&mut self, command: Command) {
        let header = Header {
            ledger_time_ms: 0,
            wall_time_ms: WALL_MS,
        };
        let answers = self.ledger.apply(&header, vec![proposal(command)]).answers;
        assert!(answers[0].result.is_ok(), "{answers:?}");
    }

    fn say(&mut self, report: Report) {
        self.version += 1;
        let report = v1::FactsReport {
            version: self.version,
            report: Some(report),
        };
        self.session
            .as_mut()
            .expect("open")
            .report(report)
            .expect("taken");
    }

    fn namespace(&mut self, gone: bool) {
        let name = self.claim.namespace.to_string();
        self.say(Report::Namespace(v1::NamespaceFact {
            name,
            gone,
            ..Default::default()
        }));
    }

    /// A workload without pods, whose pod template has the label app=NAME.
    fn workload(&mut self, name: &str, gone: bool) {
        self.say(Report::Workload(WorkloadFact {
            namespace: self.claim.namespace.to_string(),
            name: name.into(),
            gone,
            pod_labels: [("app".into(), Kind::split(name).1.into())].into(),
            ..Default::default()
        }));
    }

    fn pod(&mut self, name: &str, owner: &str, gone: bool) {
        let namespace = self.claim.namespace.to_string();
        self.say(Report::Pod(v1::PodFact {
            namespace,
            name: name.into(),
            owner: owner.into(),
            gone,
            ..Default::default()
        }));
    }

    /// The pod db-0 makes its claim, gets its owner noted afterwards, and ends.
    fn run_pod(&mut self, owner: &str) {
        let add = add_pod("c1", "n1", "db-0");
        let node = self.ledger.nodes().next().expect("one").id;
        let vswitch = self.ledger.vswitches().next().expect("one").id;
        self.apply(Command::Bind(Bind {
            key: add.key.clone().into(),
            node,
            boot: add.boot.clone(),
            invoked_at_ms: 1,
            pod: add.pod,
            vswitch,
            eni: None,
            addresses: vec![ip("10.0.0.9")],
            claim: match self.claim.identity.clone() {
                ClaimIdentity::Key(key) => BindClaim::Key {
                    key,
                    policy: Policy::Never,
                },
                _ => BindClaim::New {
                    name: self.claim.clone(),
                    policy: Policy::Never,
                },
            },
            parameters: [0; 16],
            session: None,
            owners: None,
            machine: None,
        }));
        let bound = self.ledger.revision().0;
        for (generation, owner) in [(bound, owner), (bound - 1, "Deployment/of-an-earlier-bind")] {
            self.apply(Command::NoteOwners(NoteOwners {
                key: add.key.clone().into(),
                generation: Generation(generation),
                owners: Owners::new(owner).expect("owners"),
            }));
        }
        self.apply(Command::Release(Release {
            key: add.key,
            node,
            boot: add.boot,
            invoked_at_ms: 2,
            generation: None,
            proof: Proof::Del,
            pod_gone: false,
        }));
    }

    fn orphaned_by(&self, now_ms: u64) -> Option<String> {
        let claim = self.ledger.claim_named(&self.claim).expect("kept");
        Workloads::new(&self.ledger, &self.facts, WALL_MS + now_ms).orphaned_by(claim)
    }

    /// The finding about such a template; empty = it has none.
    fn unmatched(&self, workload: &str, labels: &str) -> String {
        let row = ClaimTemplate {
            name: ClaimTemplateName {
                cluster: self.claim.cluster.clone(),
                namespace: self.claim.namespace.clone(),
                name: TemplateName::new("slots").expect("a name"),
            },
            workload: WorkloadName::new(workload).expect("a name"),
            selector: LabelSelector::parse(labels)
                .ok()
                .filter(|_| !labels.is_empty()),
            vswitch: VSwitchId(1),
            slots: 1,
            overflow: Overflow::Wait,
            policy: Policy::Never,
            security_groups: Vec::new(),
            ranges: Vec::new(),
        };
        let found = Workloads::new(&self.ledger, &self.facts, 0).unmatched(&row);
        found.map(|one| one.message).unwrap_or_default()
    }
}

/// Promise: a claim is an orphan only if its workload and its pod are gone, by current facts that are newer than its last pod.
#[test]
fn an_orphan_needs_evidence() {
    let mut world = World::new();
    world.workload("StatefulSet/db", false);
    world.run_pod("StatefulSet/db");
    assert_eq!(world.orphaned_by(SETTLED_AFTER_MS), None, "scaled to zero");
    world.workload("StatefulSet/db", true);
    world.pod("db-0", "", false);
    assert_eq!(world.orphaned_by(SETTLED_AFTER_MS), None, "a pod waits");
    world.pod("db-0", "", true);
    assert_eq!(world.orphaned_by(SETTLED_AFTER_MS - 1), None);
    assert_eq!(
        world.orphaned_by(SETTLED_AFTER_MS).as_deref(),
        Some("StatefulSet/db")
    );
    world.session = None;
    assert_eq!(world.orphaned_by(SETTLED_AFTER_MS), None, "no operator");
}

/// Promise: the claim of a kind that the facts lack is an orphan only once its namespace is gone, and no object declares it.
#[test]
fn an_unreported_kind_is_not_gone() {
    let mut world = World::new();
    world.run_pod("Cluster/db");
    assert_eq!(world.orphaned_by(SETTLED_AFTER_MS), None);
    world.namespace(true);
    assert!(world.orphaned_by(SETTLED_AFTER_MS).is_some());
    world.say(Report::Workload(WorkloadFact {
        namespace: world.claim.namespace.to_string(),
        name: "IPClaim/first".into(),
        declared: Some(v1::DeclaredFact {
            state: v1::DeclaredState::Applied.into(),
            claim: "db-0".into(),
            ..Default::default()
        }),
        ..Default::default()
    }));
    assert_eq!(world.orphaned_by(SETTLED_AFTER_MS), None);
}

/// Promise: a suspended egress claim is reported as an orphan. It is not reported if the command to
/// suspend it arrives late, and names an earlier namespace's UID.
#[test]
fn a_suspended_egress_claim_is_an_orphan() {
    use berth_domain::command::{CreateClaim, EgressChange, SetEgress};
    use berth_domain::row::{Announce, EgressSpec, PORTS_PER_NODE};

    let mut world = World::new();
    let to = berth_domain::version::V13;
    world.apply(Command::SetClusterVersion(SetClusterVersion { to }));
    world.claim.identity = ClaimIdentity::parse("egress=partner").expect("a name");
    let mut public = create_vswitch("public", "10.0.1.0/24", 1_000).command;
    if let Command::CreateVSwitch(create) = &mut public {
        create.outside.announce = Announce::Link;
    }
    world.apply(public);
    let address = ip("10.0.1.9");
    let vswitch = world.ledger.vswitch_containing(address).expect("one").id;
    world.apply(Command::CreateClaim(CreateClaim {
        name: world.claim.clone(),
        vswitch,
        addresses: vec![address],
        policy: Policy::Never,
        security_groups: Vec::new(),
    }));
    let claim = world.ledger.claim_named(&world.claim).expect("created").id;
    let uid = |text| berth_domain::id::NamespaceUid::new(text).expect("a name");
    let spec = EgressSpec {
        ports_per_node: PORTS_PER_NODE,
        ..EgressSpec::default()
    };
    for (change, is_orphan) in [
        (EgressChange::Configure(spec), false),
        (EgressChange::SetNamespace(Some(uid("first"))), false),
        (EgressChange::Suspend(uid("first")), true),
        (EgressChange::SetNamespace(Some(uid("second"))), false),
        (EgressChange::Suspend(uid("first")), false),
    ] {
        world.apply(Command::SetEgress(SetEgress { claim, change }));
        assert_eq!(world.orphaned_by(SETTLED_AFTER_MS).is_some(), is_orphan);
    }
}

/// Promise: a template with a wrong kind, name or label is told what to write, and one whose workload merely has no pods is left alone.
#[test]
fn a_mistaken_template_is_found() {
    let mut world = World::new();
    world.workload("Deployment/web", false);
    assert_eq!(
        world.unmatched("CronJob/web", ""),
        "",
        "CronJobs are not reported"
    );
    world.say(Report::Workload(WorkloadFact {
        name: "CronJob/".into(),
        ..Default::default()
    }));
    world.workload("CronJob/export", false);
    for typed in [
        "CronJob/web",
        "Deployment/wbe",
        "Deploymnet/web",
        "ReplicaSet/web-5d8f9",
    ] {
        assert!(
            world
                .unmatched(typed, "")
                .contains("--workload Deployment/web`"),
            "{typed}"
        );
    }
    assert!(
        world
            .unmatched("sts/queue", "")
            .contains("StatefulSet/queue does not exist")
    );
    for workload in ["", "Deployment/web"] {
        assert!(
            world
                .unmatched(workload, "app=wbe")
                .contains("--pod-labels")
        );
        assert_eq!(world.unmatched(workload, "app=web"), "");
    }
    for idle in ["deploy/web", "CronJob/export", "Workflow/nightly"] {
        assert_eq!(world.unmatched(idle, ""), "");
    }
    world.session = None;
    assert_eq!(world.unmatched("Deployment/wbe", ""), "", "no operator");
}

/// Promise: a misplaced annotation gets the patch that moves it, and its value cannot leave the command's quotes.
#[test]
fn a_misplaced_annotation_gets_its_patch() {
    let cluster = ClusterName::new("one").expect("a name");
    let annotated = |name: &str| Workload {
        name: "StatefulSet/db".into(),
        misplaced_annotations: [(name.into(), "it's".into())].into(),
        ..Default::default()
    };
    let found = misplaced(&cluster, &annotated("berth.io/claim")).expect("found");
    let patch =
        r#"'{"spec":{"template":{"metadata":{"annotations":{"berth.io/claim": "it\u0027s"}}}}}'"#;
    assert!(found.message.contains(patch), "{}", found.message);
    assert_eq!(misplaced(&cluster, &annotated("berth.io/checksum")), None);
}

/// Promise: a custom resource is not taken for a deleted StatefulSet. Control: without a group, only its other pods keep the claim.
#[test]
fn a_namesake_kind_is_not_gone() {
    for group in ["apps.kruise.io", ""] {
        let mut world = World::new();
        let add = add_pod("c1", "n1", "db-0");
        world.say(Report::Pod(v1::PodFact {
            namespace: add.pod.namespace.to_string(),
            name: "db-0".into(),
            uid: add.pod.uid.to_string(),
            owner: "StatefulSet/db".into(),
            owner_group: group.into(),
            ..Default::default()
        }));
        let owners = world.facts.owners(&add.key.cluster, &add.pod);
        world.run_pod(owners.expect("reported").as_str());
        world.pod("db-0", "", true);
        assert_eq!(
            world.orphaned_by(SETTLED_AFTER_MS).is_some(),
            group.is_empty()
        );
        world.pod("db-1", "StatefulSet/db", false);
        assert_eq!(world.orphaned_by(SETTLED_AFTER_MS), None);
    }
}

/// Promise: a key outlives its last workload while a pod template names it or its address. Controls: another key, another address.
#[test]
fn a_pod_template_keeps_a_key() {
    let mut world = World::with_key();
    world.run_pod("Deployment/backfill");
    for (name, value, is_kept) in [
        ("berth.io/claim.net1", " Bank", true),
        ("berth.io/address", "10.0.0.7-9", true),
        ("berth.io/claim", "other", false),
        ("berth.io/address", "10.0.0.7", false),
    ] {
        world.say(Report::Workload(WorkloadFact {
            namespace: world.claim.namespace.to_string(),
            name: "CronJob/export".into(),
            pod_annotations: [(name.into(), value.into())].into(),
            ..Default::default()
        }));
        assert_eq!(
            world.orphaned_by(SETTLED_AFTER_MS).is_none(),
            is_kept,
            "{value}"
        );
    }
}

/// Promise: a key that a person has made is an orphan only once its namespace is gone.
#[test]
fn a_persons_key_outlives_its_workloads() {
    let mut world = World::with_key();
    let vswitch = world.ledger.vswitches().next().expect("one").id;
    world.apply(Command::CreateClaim(CreateClaim {
        name: world.claim.clone(),
        vswitch,
        addresses: vec![ip("10.0.0.9")],
        policy: Policy::Never,
        security_groups: Vec::new(),
    }));
    world.run_pod("Deployment/backfill");
    assert_eq!(world.orphaned_by(SETTLED_AFTER_MS), None);
    world.namespace(true);
    assert!(world.orphaned_by(SETTLED_AFTER_MS).is_some());
}
