use super::*;
use crate::claims::Sweep;
use crate::term::LedgerView;
use berth_actors::ManualClock;
use berth_domain::Ledger;
use berth_domain::command::{
    Bind, BindClaim, CreateClaim, Expire, Header, Proof, Release, SetClusterVersion,
};
use berth_domain::id::*;
use berth_domain::version::{ClusterVersion, V12};
use berth_proto::v1;
use berth_proto::v1::facts_report::Report;
use berthd_facts::{Facts, Session};
use berthd_replica::samples::{create_vswitch, ip, proposal};
use std::sync::Arc;

const TTL_MS: u64 = 600_000;

/// A claim of db-2 with this policy that a pod had until time 0; a StatefulSet db with 3 replicas, and no pod.
struct World {
    ledger: Ledger,
    facts: Facts,
    session: Session,
    version: u64,
    clock: Arc<ManualClock>,
    sweep: Sweep,
}

fn db_2() -> ClaimName {
    ClaimName::of_pod(
        ClusterName::new("one").expect("a name"),
        Namespace::new("web").expect("a name"),
        PodName::new("db-2").expect("a name"),
    )
}

impl World {
    fn new(policy: Policy) -> Self {
        let clock = Arc::new(ManualClock::default());
        let facts = Facts::new(clock.clone());
        facts.lead([]);
        let begin = v1::FactsBegin {
            cluster: "one".into(),
            source: "test".into(),
            epoch: 1,
            ..v1::FactsBegin::default()
        };
        let session = facts.begin(&begin).expect("begins");
        let mut world = Self {
            ledger: Ledger::new(ClusterId::new("test").expect("a name")),
            facts,
            session,
            version: 0,
            clock,
            sweep: Sweep::default(),
        };
        let raise = SetClusterVersion { to: V12 };
        world.apply(Command::SetClusterVersion(raise));
        world.apply(create_vswitch("a", "10.0.0.0/24", 1_000).command);
        world.apply(berthd_replica::samples::register_node("n1", 0).command);
        let vswitch = world.ledger.vswitches().next().expect("one").id;
        world.apply(Command::CreateClaim(CreateClaim {
            name: db_2(),
            vswitch,
            addresses: vec![ip("10.0.0.9")],
            policy,
            security_groups: Vec::new(),
        }));
        let mut add = berthd_replica::samples::add_pod("c1", "n1", "db-2");
        add.pod.namespace = db_2().namespace;
        let (key, pod) = (add.key.clone(), add.pod.clone());
        let node = world.ledger.nodes().next().expect("one").id;
        world.apply(Command::Bind(Bind {
            key: key.clone().into(),
            node,
            boot: add.boot.clone(),
            invoked_at_ms: 1,
            pod,
            vswitch,
            eni: None,
            addresses: vec![ip("10.0.0.9")],
            claim: BindClaim::Existing(world.claim().expect("made").id),
            parameters: [0; 16],
            session: None,
            owners: None,
            machine: None,
        }));
        world.apply(Command::Release(Release {
            key,
            node,
            boot: add.boot,
            invoked_at_ms: 2,
            generation: None,
            proof: Proof::Del,
            pod_gone: false,
        }));
        world.replicas(3);
        world.say(Report::Synced(v1::FactsSynced {}));
        world
    }

    fn claim(&self) -> Option<&Arc<Claim>> {
        self.ledger.claim_named(&db_2())
    }

    fn now_ms(&self) -> u64 {
        use berth_actors::Clock;
        self.clock.now_ms()
    }

    fn apply(&mut self, command: Command) {
        let now_ms = self.now_ms();
        let header = Header {
            ledger_time_ms: now_ms,
            wall_time_ms: now_ms,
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
        self.session.report(report).expect("taken");
    }

    fn replicas(&mut self, replicas: u32) {
        self.ordinals(0, replicas);
    }

    fn ordinals(&mut self, first_ordinal: u32, replicas: u32) {
        self.say(Report::Workload(v1::WorkloadFact {
            namespace: "web".into(),
            name: "StatefulSet/db".into(),
            replicas,
            first_ordinal,
            ..v1::WorkloadFact::default()
        }));
    }

    /// Reports the StatefulSet at zero replicas, with this annotation in its pod template.
    fn template(&mut self, annotation: &str, value: &str) {
        self.say(Report::Workload(v1::WorkloadFact {
            namespace: "web".into(),
            name: "StatefulSet/db".into(),
            pod_annotations: [(annotation.into(), value.into())].into(),
            ..v1::WorkloadFact::default()
        }));
    }

    fn raise(&mut self, to: ClusterVersion) {
        self.apply(Command::SetClusterVersion(SetClusterVersion { to }));
    }

    /// Adds the claim key=vip for 10.0.0.30 with this command.
    fn add_key(&mut self, create: fn(CreateClaim) -> Command, policy: Policy) {
        self.apply(create(CreateClaim {
            name: ClaimName {
                identity: ClaimIdentity::Key(ClaimKey::new("vip").expect("a key")),
                ..db_2()
            },
            vswitch: self.claim().expect("made").vswitch,
            addresses: vec![ip("10.0.0.30")],
            policy,
            security_groups: Vec::new(),
        }));
    }

    /// Lets `seconds` pass, and returns true if key=vip is still there.
    fn keeps_key(&mut self, seconds: u64) -> bool {
        self.pass(seconds);
        self.ledger.claim_with(ip("10.0.0.30")).is_some()
    }

    /// Lets a day pass without any report and without any check, and then checks once.
    fn stall(&mut self) {
        self.clock.advance(86_400_000);
        for due in self.look() {
            self.apply(due.command);
        }
        self.apply(Command::Expire(Expire { limit: 100 }));
    }

    fn pod(&mut self, gone: bool) {
        self.say(Report::Pod(v1::PodFact {
            namespace: "web".into(),
            name: "db-2".into(),
            uid: "uid-2".into(),
            gone,
            ..v1::PodFact::default()
        }));
    }

    fn look(&mut self) -> Vec<Due> {
        let ledger_ms = self.now_ms();
        self.sweep.advance(&Inputs {
            view: &LedgerView::of(&self.ledger),
            facts: &self.facts,
            ledger_ms,
        })
    }

    /// So many seconds, with a look in each; whether the claim is still there.
    fn pass(&mut self, seconds: u64) -> bool {
        for _ in 0..seconds {
            self.clock.advance(1_000);
            self.say(Report::Heartbeat(v1::FactsHeartbeat::default()));
            for due in self.look() {
                self.apply(due.command);
            }
            self.apply(Command::Expire(Expire { limit: 100 }));
        }
        self.claim().is_some()
    }
}

/// Promise: scaled down, a StatefulSet's last pod loses its address after half a minute; scaled up again within that time it keeps it, and
/// so it does while its pod is there, or nobody says how many there are to be.
#[test]
fn a_scaled_down_pod_loses_its_address() {
    let mut world = World::new(Policy::OnScaleDown);
    assert!(world.pass(60), "there are to be three");
    world.replicas(2);
    assert!(world.pass(29));
    world.replicas(3);
    assert!(world.pass(5));
    world.replicas(2);
    assert!(world.pass(29), "the time begins anew");
    world.pod(false);
    assert!(world.pass(60), "it is there");
    world.pod(true);
    assert!(world.pass(29));
    world.clock.advance(berthd_facts::STALE_AFTER_MS + 1);
    assert_eq!(world.look(), [], "what is stale says nothing");
    assert!(!world.pass(32));
}

/// Promise: neither a TTL nor a scale-down ends a claim while the operator is away, even if its
/// last report is not stale yet. Control: both end the claim after the operator returns.
#[test]
fn no_claim_ends_while_the_operator_is_away() {
    for policy in [Policy::Ttl { ttl_ms: 60_000 }, Policy::OnScaleDown] {
        let mut world = World::new(policy);
        let report_as_operator = |world: &mut World| {
            let begin = v1::FactsBegin {
                cluster: "one".into(),
                epoch: berthd_facts::OPERATOR_EPOCH_MIN,
                ..v1::FactsBegin::default()
            };
            let session = world.facts.begin(&begin).expect("begins");
            let older = std::mem::replace(&mut world.session, session);
            world.replicas(2);
            world.say(Report::Synced(v1::FactsSynced {}));
            older
        };
        let closed = report_as_operator(&mut world);
        std::mem::replace(&mut world.session, closed).end();
        for _ in 0..600 {
            world.clock.advance(1_000);
            for due in world.look() {
                world.apply(due.command);
            }
            let expire = berth_domain::command::Expire { limit: 100 };
            world.apply(Command::Expire(expire));
        }
        assert!(world.claim().is_some(), "{policy:?}");
        report_as_operator(&mut world);
        assert!(!world.pass(61), "{policy:?}");
    }
}

/// Promise: a StatefulSet's pods are counted from its first ordinal: db-2 is the last of one replica from 2 on, and none of those from 3 on.
#[test]
fn ordinals_may_begin_later() {
    let mut world = World::new(Policy::OnScaleDown);
    world.ordinals(2, 1);
    assert!(world.pass(60), "it has just this ordinal");
    world.ordinals(3, 5);
    assert!(!world.pass(32), "its pods are db-3 to db-7");
}

/// Promise: a TTL counts from when the pod was last seen, also without a sandbox: never earlier, and a minute later at most.
#[test]
fn a_ttl_counts_from_the_pod() {
    let mut world = World::new(Policy::Ttl { ttl_ms: TTL_MS });
    world.pod(false);
    assert!(world.pass(2 * TTL_MS / 1_000), "the pod waits for a node");
    world.pod(true);
    assert!(world.pass(TTL_MS / 1_000 - 1));
    assert!(!world.pass(62));
    let mut world = World::new(Policy::Ttl { ttl_ms: TTL_MS });
    assert!(world.pass(TTL_MS / 1_000 - 1));
    assert!(!world.pass(2), "nobody has seen it since");
}

/// Promise: a TTL starts only when no template names the claim's key or address. That also
/// holds during an upgrade. Control: a template that names another key or address does not
/// keep the claim.
#[test]
fn a_ttl_waits_for_the_template() {
    let ttl_s = TTL_MS / 1_000;
    for version in [V12, V13] {
        for (annotation, value, is_named) in [
            ("berth.io/address", "10.0.0.30", true),
            ("berth.io/address.net1", "fd00::1, 10.0.0.30", true),
            ("berth.io/address", "10.0.0.1-10.255.0.0", true),
            ("cni.projectcalico.org/ipAddrs", r#"["10.0.0.30"]"#, true),
            ("berth.io/Claim", "VIP", true),
            ("berth.io/claim", "other", false),
            ("berth.io/address", "10.0.0.31-40", false),
        ] {
            let mut world = World::new(Policy::Never);
            world.raise(version);
            world.add_key(Command::CreateClaimForAdd, Policy::Ttl { ttl_ms: TTL_MS });
            world.template(annotation, value);
            assert_eq!(world.keeps_key(ttl_s + 100), is_named, "{value}");
            world.replicas(0);
            assert_eq!(world.keeps_key(ttl_s - 1), is_named, "{value}");
            assert!(!world.keeps_key(63), "{value}");
        }
    }
}

/// Promise: an unused claim that a StatefulSet's address list names causes no log entries, and is
/// kept however long the operator is away.
#[test]
fn a_named_claim_rests() {
    let mut world = World::new(Policy::Ttl { ttl_ms: TTL_MS });
    world.raise(V13);
    world.template("berth.io/address", "10.0.0.7-9");
    world.pass(1);
    let row = world.claim().cloned();
    world.pass(120);
    world.stall();
    assert!(row.is_some());
    assert_eq!(world.claim(), row.as_ref());
}

/// Promise: a TTL does not run out while the leader is suspended, or before the operator has
/// reported again. Control: the claim expires after that report.
#[test]
fn a_stall_ends_no_claim() {
    let mut world = World::new(Policy::Ttl { ttl_ms: TTL_MS });
    // The periodic sweep has just passed the claim's page.
    world.sweep.vacant_after = ClaimId(u64::MAX);
    world.stall();
    assert!(world.claim().is_some());
    assert!(!world.pass(122));
}

/// Promise: a provisional claim ends half a minute after current facts show that nothing names it,
/// even with the policy keep.
#[test]
fn a_typo_leaks_nothing() {
    let mut world = World::new(Policy::Never);
    world.raise(V13);
    world.add_key(Command::CreateProvisionalClaim, Policy::Never);
    world.template("berth.io/address", "10.0.0.30");
    assert!(world.keeps_key(100));
    world.template("berth.io/address", "10.0.0.31");
    assert!(world.keeps_key(20));
    world.stall();
    assert!(world.keeps_key(29), "silence is no proof");
    assert!(!world.keeps_key(3));
}

/// Promise: dismissing the operator ends no claim that a pod template had named. Control: the TTL
/// of a claim that nothing had named runs out.
#[test]
fn a_dismissal_ends_no_named_claim() {
    for (named, is_kept) in [("10.0.0.7-30", true), ("10.0.0.30", false)] {
        let mut world = World::new(Policy::Ttl { ttl_ms: TTL_MS });
        world.raise(V13);
        world.add_key(Command::CreateProvisionalClaim, Policy::Never);
        world.template("berth.io/address", named);
        world.pass(2);
        world.stall();
        world.facts.dismiss(&db_2().cluster).expect("it is silent");
        assert!(world.keeps_key(2 * TTL_MS / 1_000), "{named}");
        assert_eq!(world.claim().is_some(), is_kept, "{named}");
    }
}
