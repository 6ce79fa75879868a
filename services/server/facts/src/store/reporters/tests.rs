//! Tests which reporters the store expects. The store's commands are applied to a real ledger.

use crate::{Facts, Lookup, OPERATOR_EPOCH_MIN, STALE_AFTER_MS, Session};
use berth_actors::ManualClock;
use berth_domain::Ledger;
use berth_domain::command::{Command, Header, SetClusterVersion};
use berth_domain::id::{ClusterId, ClusterName, Namespace, PodIdentity, PodName, PodUid};
use berth_domain::version::V13;
use berth_proto::v1::{self, facts_report::Report};
use berthd_replica::samples::proposal;
use std::sync::Arc;

const MANUAL_EPOCH: u64 = 1;
const DAY_MS: u64 = 86_400_000;

struct World {
    clock: Arc<ManualClock>,
    facts: Facts,
    ledger: Ledger,
    cluster: ClusterName,
}

impl World {
    fn new(cluster: &str) -> Self {
        let clock = Arc::new(ManualClock::default());
        let mut world = Self {
            facts: Facts::new(clock.clone()),
            clock,
            ledger: Ledger::new(ClusterId::new("test").expect("a name")),
            cluster: ClusterName::new(cluster).expect("a name"),
        };
        world.apply(Command::SetClusterVersion(SetClusterVersion { to: V13 }));
        world.elect();
        world
    }

    fn apply(&mut self, command: Command) {
        let header = Header {
            ledger_time_ms: 0,
            wall_time_ms: 0,
        };
        let applied = self.ledger.apply(&header, vec![proposal(command)]);
        assert!(applied.answers[0].result.is_ok(), "{applied:?}");
    }

    fn sync(&mut self) {
        for command in self.facts.sync_reporters(self.ledger.reporters()) {
            self.apply(command);
        }
    }

    fn elect(&mut self) {
        self.facts.lead([]);
        self.sync();
    }

    /// Reports a cluster without pods, in which a webhook in the namespace `engine` blocks Berth.
    fn report(&mut self, epoch: u64) -> Session {
        let begin = v1::FactsBegin {
            cluster: self.cluster.to_string(),
            epoch,
            ..v1::FactsBegin::default()
        };
        let webhook = Report::Workload(v1::WorkloadFact {
            name: "Finding/WebhookBlocksStart/rules".into(),
            finding: Some(v1::FindingFact {
                needed_namespace: "engine".into(),
                ..v1::FindingFact::default()
            }),
            ..v1::WorkloadFact::default()
        });
        let mut session = self.facts.begin(&begin).expect("begins");
        for (version, report) in (1..).zip([webhook, Report::Synced(v1::FactsSynced {})]) {
            let report = Some(report);
            let message = v1::FactsReport { version, report };
            session.report(message).expect("taken");
        }
        self.sync();
        session
    }

    /// Lets a day pass, and returns true if pods then wait for reports.
    fn waits_a_day_later(&mut self) -> bool {
        self.sync();
        self.clock.advance(DAY_MS);
        self.sync();
        let pod = pod("web", "web-0");
        let lookup = self.facts.pod(&self.cluster, &pod.namespace, &pod.name);
        let waits = matches!(lookup, Lookup::Missing(_));
        assert_eq!(self.facts.away_ms(&self.cluster).is_some(), waits);
        assert_eq!(self.facts.may_miss_changes(&self.cluster), waits);
        waits
    }
}

fn pod(namespace: &str, name: &str) -> PodIdentity {
    PodIdentity {
        namespace: Namespace::new(namespace).expect("a name"),
        name: PodName::new(name).expect("a name"),
        uid: PodUid::new("uid").expect("a uid"),
    }
}

/// Promise: neither time nor a new leader ends the wait for a stopped operator, or for a reporter
/// that vanished. A manual report that has ended is not waited for (the control).
#[test]
fn silence_ends_no_wait() {
    for (epoch, ends_cleanly, waits) in [
        (OPERATOR_EPOCH_MIN, true, true),
        (OPERATOR_EPOCH_MIN, false, true),
        (MANUAL_EPOCH, false, true),
        (MANUAL_EPOCH, true, false),
    ] {
        let mut world = World::new("one");
        let session = world.report(epoch);
        if ends_cleanly {
            session.end();
        }
        assert_eq!(world.waits_a_day_later(), waits, "{epoch} {ends_cleanly}");
        world.elect();
        assert_eq!(world.waits_a_day_later(), waits, "{epoch} {ends_cleanly}");
    }
}

/// Promise: a dismissal ends the wait under every leader, until the operator returns. A manual
/// report does not replace the operator, and a running or unknown one cannot be dismissed.
#[test]
fn only_a_dismissal_ends_the_wait() {
    let mut world = World::new("one");
    assert!(world.facts.dismiss(&world.cluster).is_err(), "unknown");
    let session = world.report(OPERATOR_EPOCH_MIN);
    assert!(world.facts.dismiss(&world.cluster).is_err(), "running");
    assert!(!world.facts.may_miss_changes(&world.cluster));
    session.end();
    assert!(world.facts.may_miss_changes(&world.cluster));
    world.elect();
    world.report(MANUAL_EPOCH).end();
    assert!(world.waits_a_day_later());

    let row = world.facts.dismiss(&world.cluster).expect("dismissed");
    world.apply(Command::SetReporter(row));
    assert!(!world.waits_a_day_later());
    world.elect();
    assert!(!world.waits_a_day_later() && world.facts.is_dismissed(&world.cluster));

    world.report(OPERATOR_EPOCH_MIN).end();
    world.elect();
    assert!(world.waits_a_day_later());
}

/// Promise: a reporter from before cluster version 13 is recorded in the ledger, unless the ledger
/// already has a record for its cluster.
#[test]
fn an_inherited_reporter_is_recorded() {
    let mut world = World::new("one");
    world.facts.lead([world.cluster.clone()]);
    world.sync();
    world.elect();
    assert!(world.waits_a_day_later());

    let row = world.facts.dismiss(&world.cluster).expect("dismissed");
    world.apply(Command::SetReporter(row));
    world.facts.lead([world.cluster.clone()]);
    assert!(!world.waits_a_day_later());
}

/// Promise: a new leader knows which pods the operator needs in order to start. Controls: other
/// pods do not count as needed.
#[test]
fn needed_pods_are_remembered() {
    let mut world = World::new("one");
    world.report(OPERATOR_EPOCH_MIN).end();
    world.elect();
    for (namespace, name, expected) in [
        ("engine", "webhook-1", true),
        ("kube-system", "coredns-1", true),
        ("kube-system", "gateway-1", false),
        ("web", "dns-1", false),
    ] {
        let pod = pod(namespace, name);
        let is_needed = world.facts.is_needed_by_operator(&world.cluster, &pod);
        assert_eq!(is_needed, expected, "{namespace}/{name}");
    }
}

/// Promise: a load test's pods wait for its reports even if its stream breaks just before an
/// election. Its record is removed once it has been silent for two minutes.
#[test]
fn a_load_test_leaves_no_record() {
    for is_elected in [false, true] {
        let mut world = World::new("berth-loadtest-1");
        assert!(world.cluster.is_load_test());
        drop(world.report(MANUAL_EPOCH));
        world.sync();
        if is_elected {
            world.elect();
        }
        assert!(world.facts.is_awaited(&world.cluster));
        world.clock.advance(STALE_AFTER_MS + 1);
        world.sync();
        assert!(world.ledger.reporters().is_empty());
    }
}
