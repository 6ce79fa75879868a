//! The memory of facts, on a clock moved by hand.

use crate::*;
use berth_actors::ManualClock;
use berth_domain::id::{ClusterName, Namespace, PodName};
use berth_proto::v1;
use berth_proto::v1::facts_report::Report;
use berthd_replica::failure::Failure;
use std::sync::Arc;

struct World {
    clock: Arc<ManualClock>,
    facts: Facts,
    version: u64,
}

impl World {
    fn leading() -> Self {
        let clock = Arc::new(ManualClock::default());
        let facts = Facts::new(clock.clone());
        facts.lead([]);
        Self {
            clock,
            facts,
            version: 0,
        }
    }

    fn begin(&mut self, epoch: u64) -> Result<Session, Failure> {
        self.version = 0;
        self.facts.begin(&v1::FactsBegin {
            cluster: "one".into(),
            source: "test".into(),
            epoch,
            ..v1::FactsBegin::default()
        })
    }

    fn say(&mut self, session: &mut Session, report: Report) -> Result<u64, Failure> {
        self.version += 1;
        session.report(v1::FactsReport {
            version: self.version,
            report: Some(report),
        })
    }

    fn lookup(&self, pod: &str) -> Lookup {
        self.facts.pod(
            &ClusterName::new("one").expect("a name"),
            &Namespace::new("web").expect("a name"),
            &PodName::new(pod).expect("a name"),
        )
    }
}

fn pod(name: &str, gone: bool) -> Report {
    Report::Pod(v1::PodFact {
        namespace: "web".into(),
        name: name.into(),
        uid: format!("uid-{name}"),
        gone,
        ..v1::PodFact::default()
    })
}

/// Promise: a newer source's kind of report is skipped, and the list that has it counts.
#[test]
fn an_unknown_kind_of_report_is_skipped() {
    let mut world = World::leading();
    let mut session = world.begin(7).expect("begins");
    world.version += 1;
    let unknown = v1::FactsReport {
        version: world.version,
        report: None,
    };
    session.report(unknown).expect("skipped");
    world.say(&mut session, pod("web-0", false)).expect("taken");
    let synced = Report::Synced(v1::FactsSynced {});
    world.say(&mut session, synced).expect("taken");
    assert!(matches!(world.lookup("web-0"), Lookup::Known(..)));
}

/// Promise: a grace period ends by the facts' own clock, and not earlier (the control).
#[test]
fn a_grace_period_ends_by_the_given_clock() {
    let world = World::leading();
    let pod = PodFact {
        grace_ends_wall_ms: Some(ManualClock::START_WALL_MS + 30_000),
        ..PodFact::default()
    };
    assert!(!world.facts.is_past_grace_period(&pod));
    world.clock.advance(30_000);
    assert!(world.facts.is_past_grace_period(&pod));
}

/// Promise: without a source nothing waits; with one, nothing is decided before its list is complete.
#[test]
fn a_list_decides_only_when_complete() {
    let mut world = World::leading();
    assert_eq!(world.lookup("web-0"), Lookup::NoSource);
    let mut session = world.begin(7).expect("begins");
    world.say(&mut session, pod("web-0", false)).expect("taken");
    assert_eq!(
        world.lookup("web-0"),
        Lookup::Missing("are still loading".into())
    );
    world
        .say(&mut session, Report::Synced(v1::FactsSynced {}))
        .expect("taken");
    assert!(
        matches!(world.lookup("web-0"), Lookup::Known(fact, version) if fact.uid == "uid-web-0" && version.epoch == 7)
    );
    assert!(matches!(world.lookup("web-1"), Lookup::Gone(_)));
    world.say(&mut session, pod("web-0", true)).expect("taken");
    assert!(matches!(world.lookup("web-0"), Lookup::Gone(version) if version.version == 3));
}

/// Promise: facts that are two minutes old decide nothing, and a heartbeat makes them good again.
#[test]
fn stale_facts_decide_nothing() {
    let mut world = World::leading();
    let mut session = world.begin(1).expect("begins");
    world
        .say(&mut session, Report::Synced(v1::FactsSynced {}))
        .expect("taken");
    world.clock.advance(STALE_AFTER_MS);
    assert!(matches!(world.lookup("web-0"), Lookup::Gone(_)));
    world.clock.advance(1);
    assert_eq!(
        world.lookup("web-0"),
        Lookup::Missing("are 120 s old".into())
    );
    world
        .say(
            &mut session,
            Report::Heartbeat(v1::FactsHeartbeat::default()),
        )
        .expect("taken");
    assert!(matches!(world.lookup("web-0"), Lookup::Gone(_)));
    session.end();
    world.clock.advance(STALE_AFTER_MS + 1);
    assert_eq!(
        world.lookup("web-0"),
        Lookup::NoSource,
        "a source that took its leave is not waited for"
    );
}

/// Promise: while a new list comes, the old one decides; what the new one does not name is gone.
#[test]
fn a_new_list_replaces_the_old_at_once() {
    let mut world = World::leading();
    let mut session = world.begin(1).expect("begins");
    world.say(&mut session, pod("web-0", false)).expect("taken");
    world
        .say(&mut session, Report::Synced(v1::FactsSynced {}))
        .expect("taken");
    let mut next = world.begin(2).expect("begins");
    world.say(&mut next, pod("web-1", false)).expect("taken");
    assert!(matches!(world.lookup("web-0"), Lookup::Known(_, version) if version.epoch == 1));
    world
        .say(&mut next, Report::Synced(v1::FactsSynced {}))
        .expect("taken");
    assert!(matches!(world.lookup("web-0"), Lookup::Gone(version) if version.epoch == 2));
    assert!(matches!(world.lookup("web-1"), Lookup::Known(..)));
    assert!(
        world.say(&mut session, pod("web-9", false)).is_err(),
        "the old stream may not speak any more"
    );
    assert!(world.begin(1).is_err(), "an older epoch may not begin");
}

/// Promise: a version that does not grow is refused.
#[test]
fn disorder_is_refused() {
    let mut world = World::leading();
    let mut session = world.begin(1).expect("begins");
    world.say(&mut session, pod("web-0", false)).expect("taken");
    world.version -= 1;
    assert!(world.say(&mut session, pod("web-1", false)).is_err());
    assert!(world.begin(0).is_err(), "epochs start at 1");
}

/// Promise: only a leader takes facts; a new one has none, and waits for a source that there was, but not for ever.
#[test]
fn a_leader_change_forgets() {
    let mut world = World::leading();
    let mut session = world.begin(1).expect("begins");
    world
        .say(&mut session, Report::Synced(v1::FactsSynced {}))
        .expect("taken");
    world.facts.resign();
    assert!(matches!(
        world.say(&mut session, pod("web-0", false)),
        Err(Failure::NotLeader { .. })
    ));
    assert!(matches!(world.begin(2), Err(Failure::NotLeader { .. })));
    world.facts.lead([ClusterName::new("one").expect("a name")]);
    assert!(
        matches!(world.lookup("web-0"), Lookup::Missing(reason) if reason.contains("leader change"))
    );
    world.clock.advance(10 * STALE_AFTER_MS);
    assert!(matches!(world.lookup("web-0"), Lookup::Missing(_)));
    let mut session = world.begin(1).expect("the new memory knows no epoch");
    world
        .say(&mut session, Report::Synced(v1::FactsSynced {}))
        .expect("taken");
    assert!(matches!(world.lookup("web-0"), Lookup::Gone(_)));
}

/// Promise: whoever waits for facts is told once when they become usable.
#[test]
fn waiters_are_told() {
    let mut world = World::leading();
    let (sender, told) = std::sync::mpsc::channel();
    world
        .facts
        .on_usable(move |cluster| sender.send(cluster.clone()).expect("listens"));
    let mut session = world.begin(1).expect("begins");
    assert!(told.try_recv().is_err());
    world
        .say(&mut session, Report::Synced(v1::FactsSynced {}))
        .expect("taken");
    assert_eq!(
        told.try_recv()
            .map(|cluster| cluster.to_string())
            .as_deref(),
        Ok("one")
    );
    world.say(&mut session, pod("web-0", false)).expect("taken");
    assert!(told.try_recv().is_err());
    world.clock.advance(STALE_AFTER_MS + 1);
    world
        .say(
            &mut session,
            Report::Heartbeat(v1::FactsHeartbeat::default()),
        )
        .expect("taken");
    assert!(told.try_recv().is_ok());
}

/// Promise: whoever hands addresses over is told at once that a node is gone or out of service, and of no other change of a node.
#[test]
fn the_word_of_a_dead_node_is_passed_on() {
    let mut world = World::leading();
    let (sender, told) = std::sync::mpsc::channel();
    world
        .facts
        .on_node_gone(move || sender.send(()).expect("listens"));
    let mut session = world.begin(1).expect("begins");
    let node = |gone, out_of_service| {
        Report::Node(v1::NodeFact {
            name: "worker-1".into(),
            gone,
            out_of_service,
            ..v1::NodeFact::default()
        })
    };
    let mut heard = |report| {
        world.say(&mut session, report).expect("taken");
        told.try_iter().count()
    };
    assert_eq!(heard(node(false, false)), 0);
    assert_eq!(heard(node(false, true)), 1);
    assert_eq!(heard(node(true, false)), 1);
    assert_eq!(heard(pod("web-0", true)), 0);
}

/// Promise: a node that a source calls gone is gone, also if it was the last; one that is only not named is so where others of ours are; neither is
/// said by a source that has fallen silent.
#[test]
fn a_deleted_node_is_told_from_an_unknown_one() {
    let mut world = World::leading();
    let mut session = world.begin(1).expect("begins");
    let node = |name: &str, gone| {
        Report::Node(v1::NodeFact {
            name: name.into(),
            gone,
            ready: true,
            ..v1::NodeFact::default()
        })
    };
    let cluster = ClusterName::new("one").expect("a name");
    let kubelet = |world: &World, name: &str| {
        let is_ours = |name: &str| name.starts_with("worker");
        world.facts.kubelet(&cluster, name, is_ours)
    };
    world
        .say(&mut session, node("worker-1", false))
        .expect("taken");
    world
        .say(&mut session, Report::Synced(v1::FactsSynced {}))
        .expect("taken");
    assert!(matches!(
        kubelet(&world, "worker-1"),
        Kubelet::Present { is_ready: true, .. }
    ));
    assert_eq!(kubelet(&world, "worker-2"), Kubelet::Gone);
    world
        .say(&mut session, node("worker-1", true))
        .expect("taken");
    assert_eq!(kubelet(&world, "worker-1"), Kubelet::Gone);
    assert_eq!(kubelet(&world, "worker-2"), Kubelet::Unknown);
    // The source begins anew, and has nothing to name.
    let mut session = world.begin(2).expect("begins");
    world
        .say(&mut session, Report::Synced(v1::FactsSynced {}))
        .expect("taken");
    assert_eq!(kubelet(&world, "worker-1"), Kubelet::Gone);
    world.clock.advance(30_001);
    assert_eq!(kubelet(&world, "worker-1"), Kubelet::Unknown);
}

/// Promise: rules and findings do not see the pods of virtual and Windows nodes, even if those were reported before their nodes.
#[test]
fn pods_of_unsupported_nodes_are_left_out() {
    let mut world = World::leading();
    let mut session = world.begin(1).expect("begins");
    for (key, name) in [
        ("type", "virtual-kubelet"),
        ("kubernetes.io/os", "windows"),
        ("kubernetes.io/os", "linux"),
    ] {
        let pod = v1::PodFact {
            namespace: "web".into(),
            name: name.into(),
            node: name.into(),
            ..Default::default()
        };
        let node = v1::NodeFact {
            name: name.into(),
            labels: [(key.into(), name.into())].into(),
            ..Default::default()
        };
        for report in [Report::Pod(pod), Report::Node(node)] {
            world.say(&mut session, report).expect("taken");
        }
    }
    let synced = Report::Synced(v1::FactsSynced {});
    world.say(&mut session, synced).expect("taken");
    let pods = world.facts.pods_needing_address(|_| true);
    assert!(pods.iter().map(|pod| pod.name.as_str()).eq(["linux"]));
}

/// Promise: rules see every pod that needs an address, with its namespace's labels, the name among them; without usable facts there are none.
#[test]
fn pods_are_named_with_their_namespace() {
    let mut world = World::leading();
    assert!(world.facts.pods().is_none());
    let mut session = world.begin(1).expect("begins");
    let namespace = v1::NamespaceFact {
        name: "web".into(),
        labels: [("team".to_owned(), "x".to_owned())].into(),
        ..v1::NamespaceFact::default()
    };
    let mut on_its_host = pod("web-1", false);
    if let Report::Pod(fact) = &mut on_its_host {
        fact.no_address = true;
    }
    for report in [
        Report::Namespace(namespace),
        pod("web-0", false),
        on_its_host,
        Report::Synced(v1::FactsSynced {}),
    ] {
        world.say(&mut session, report).expect("taken");
    }
    let pods = world.facts.pods().expect("known");
    let named: Vec<&str> = pods.iter().map(|pod| pod.name.as_str()).collect();
    assert_eq!(named, ["web-0"]);
    let labels: Vec<_> = pods[0].subject().namespace.iter().collect();
    let expected = [("kubernetes.io/metadata.name", "web"), ("team", "x")];
    let plain = labels
        .iter()
        .map(|(key, value)| (key.as_str(), value.as_str()));
    assert!(plain.eq(expected), "{labels:?}");
    let name = |text| Namespace::new(text).expect("a name");
    let one = ClusterName::new("one").expect("a name");
    let (labels, is_named) = world.facts.namespace(&one, &name("shop"));
    assert_eq!((labels.len(), is_named), (1, false), "its name is known");
    world.clock.advance(STALE_AFTER_MS + 1);
    assert!(world.facts.pods().is_none());
}

/// Promise: while an operator speaks, a source that somebody starts by hand is refused, with what to do; when the operator is silent or has
/// taken its leave it is heard. An operator that was deposed is not while another source reports, and the next one always is.
#[test]
fn facts_by_hand_follow_a_silent_operator() {
    let (by_hand, operator) = (1_790_000_000_000, 60_000_000_u64 << 32);
    let mut world = World::leading();
    let mut session = world.begin(operator).expect("begins");
    world
        .say(&mut session, Report::Synced(v1::FactsSynced {}))
        .expect("taken");
    let refused = world.begin(by_hand).expect_err("it speaks").to_string();
    assert!(refused.contains("stop it, or wait"), "{refused}");
    world.clock.advance(STALE_AFTER_MS + 1);
    let session = world.begin(by_hand).expect("the operator is silent");
    assert!(world.begin(operator - 1).is_err(), "it was deposed");
    let next = world.begin(operator + 1).expect("the next one");
    session.end();
    assert!(world.begin(by_hand).is_err(), "another's leave");
    let next = world.begin(operator + 2).map(|last| (next, last));
    next.expect("the next one").1.end();
    world.begin(by_hand).expect("it has taken its leave");
}

/// Promise: after a restore of etcd, an operator with a lower token follows a silent one, and an ended pod that is back has not ended.
#[test]
fn a_restore_of_etcd_heals() {
    let mut world = World::leading();
    let cluster = ClusterName::new("one").expect("a name");
    let identity = berth_domain::id::PodIdentity {
        namespace: Namespace::new("web").expect("a name"),
        name: PodName::new("job").expect("a name"),
        uid: berth_domain::id::PodUid::new("uid-job").expect("a uid"),
    };
    let mut ended = pod("job", false);
    if let Report::Pod(fact) = &mut ended {
        fact.no_address = true;
    }
    let mut session = world.begin(OPERATOR_EPOCH_MIN + 2).expect("begins");
    for report in [ended, Report::Synced(v1::FactsSynced {}), pod("job", true)] {
        world.say(&mut session, report).expect("taken");
    }
    assert!(world.facts.has_ended(&cluster, &identity));
    assert!(world.begin(OPERATOR_EPOCH_MIN).is_err());
    world.clock.advance(STALE_AFTER_MS + 1);
    let mut session = world
        .begin(OPERATOR_EPOCH_MIN)
        .expect("the other is silent");
    world.say(&mut session, pod("job", false)).expect("taken");
    // The second is a deletion by force.
    for report in [Report::Synced(v1::FactsSynced {}), pod("job", true)] {
        world.say(&mut session, report).expect("taken");
        assert!(!world.facts.has_ended(&cluster, &identity));
    }
}

/// Promise: a load test's list, which lacks every real node, does not say that one is gone; any other list does (control).
#[test]
fn a_load_test_says_nothing_about_real_nodes() {
    for (cluster, is_real) in [("berth-loadtest-1", false), ("one", true)] {
        let mut world = World::leading();
        let begin = v1::FactsBegin {
            cluster: cluster.into(),
            epoch: 1,
            ..Default::default()
        };
        let mut session = world.facts.begin(&begin).expect("begun");
        assert_eq!(world.facts.is_loading(), is_real);
        let node = v1::NodeFact {
            name: "other".into(),
            ..Default::default()
        };
        for report in [Report::Node(node), Report::Synced(v1::FactsSynced {})] {
            world.say(&mut session, report).expect("taken");
        }
        assert_eq!(world.facts.has_lost_node("worker-1", |_| true), is_real);
        assert_eq!(world.facts.reporting_clusters(), [cluster]);
        drop(session);
        assert!(world.facts.reporting_clusters().is_empty());
    }
}

/// Promise: an operator's facts predate whatever happened after its last word. A person's list does not age so (the control).
#[test]
fn facts_predate_what_came_after_them() {
    let cluster = ClusterName::new("one").expect("a name");
    for epoch in [OPERATOR_EPOCH_MIN, 1] {
        let mut world = World::leading();
        assert!(!world.facts.may_predate(&cluster, 0, 0));
        let mut session = world.begin(epoch).expect("begins");
        assert!(world.facts.may_predate(&cluster, 0, 60_000));
        world
            .say(&mut session, Report::Synced(v1::FactsSynced {}))
            .expect("taken");
        world.clock.advance(10_000);
        assert!(!world.facts.may_predate(&cluster, 49_000, 60_000));
        assert_eq!(
            world.facts.may_predate(&cluster, 51_000, 60_000),
            epoch == OPERATOR_EPOCH_MIN
        );
    }
}

/// Promise: a pod belongs to its Job's CronJob, whichever is reported or deleted first. A Job's name counts only until its fact comes.
#[test]
fn a_pod_follows_its_job() {
    let mut world = World::leading();
    let mut session = world.begin(1).expect("begins");
    let of = |owner: &str| {
        Report::Pod(v1::PodFact {
            namespace: "web".into(),
            name: "run".into(),
            owner: owner.into(),
            ..Default::default()
        })
    };
    let job = |name: &str, owner: &str, gone| {
        Report::Workload(v1::WorkloadFact {
            namespace: "web".into(),
            name: name.into(),
            owner: owner.into(),
            gone,
            ..Default::default()
        })
    };
    world
        .say(&mut session, Report::Synced(v1::FactsSynced {}))
        .expect("taken");
    for (report, workload) in [
        (of("Job/now"), "Job/now"),
        (job("Job/now", "CronJob/export", false), "CronJob/export"),
        (job("Job/now", "", true), "CronJob/export"),
        (of("Job/now"), "CronJob/export"),
        (of("Job/fix-20260101"), "CronJob/fix"),
        (job("Job/fix-20260101", "", false), "Job/fix-20260101"),
        (job("Job/now", "CronJob/etl", false), "Job/fix-20260101"),
        (of("Job/now"), "CronJob/etl"),
    ] {
        world.say(&mut session, report).expect("taken");
        let Lookup::Known(fact, _) = world.lookup("run") else {
            panic!("the pod is unknown")
        };
        assert_eq!(fact.workload(), workload);
    }
}

/// Promise: an operator's short silence counts as a restart. Neither its steady reports nor an outage do (the controls).
#[test]
fn a_restart_is_short() {
    let mut world = World::leading();
    let mut session = world.begin(OPERATOR_EPOCH_MIN).expect("begins");
    world
        .say(&mut session, Report::Synced(v1::FactsSynced {}))
        .expect("taken");
    assert!(world.facts.is_operator_restarting());
    world.clock.advance(20_000);
    world.say(&mut session, pod("web-0", false)).expect("taken");
    for expected in [false, true, false] {
        assert_eq!(world.facts.is_operator_restarting(), expected);
        world.clock.advance(20_000);
    }
}

/// Promise: an address that two pods show is the later one's, and never returns to a terminating pod. A running pod regains it (control).
#[test]
fn a_shown_address_has_one_owner() {
    let showing = |name: &str, is_terminating, created_wall_ms| {
        Report::Pod(v1::PodFact {
            namespace: "web".into(),
            name: name.into(),
            addresses: Some(v1::PodAddresses {
                status: vec!["10.244.0.2".into()],
                is_terminating,
                created_wall_ms,
                ..Default::default()
            }),
            ..Default::default()
        })
    };
    let cluster = ClusterName::new("one").expect("a name");
    for (is_terminating, heir) in [(true, ""), (false, "old")] {
        let mut world = World::leading();
        let mut session = world.begin(7).expect("begins");
        for (report, expected) in [
            (showing("new", false, 3), ""),
            (showing("old", is_terminating, 2), ""),
            (Report::Synced(v1::FactsSynced {}), "new"),
            (showing("old", is_terminating, 2), "new"),
            (pod("new", true), heir),
            (showing("rebooted", false, 1), "rebooted"),
        ] {
            world.say(&mut session, report).expect("taken");
            let owner = world.facts.pod_with_ip(&cluster, [10, 244, 0, 2].into());
            assert_eq!(
                owner.map(|(_, name)| name.to_string()).unwrap_or_default(),
                expected
            );
        }
    }
}

/// Promise: each pod is stored once, even across a new list, and pods share what they have in
/// common. A pod that has changed gets a new row (the control).
#[test]
fn pods_are_stored_once() {
    let mut world = World::leading();
    let mut audit = audit::Audit::default();
    let mut send_list = |epoch, address_of_second: &str| {
        let mut session = world.begin(epoch).expect("begins");
        for (name, address) in [("web-0", "10.0.0.1"), ("web-1", address_of_second)] {
            let labels = [("app", "web"), ("pod-name", name)];
            let pod = v1::PodFact {
                namespace: "web".into(),
                name: name.into(),
                node: "n1".into(),
                owner: "StatefulSet/web".into(),
                labels: labels.map(|(key, value)| (key.into(), value.into())).into(),
                addresses: Some(v1::PodAddresses {
                    status: vec![address.into()],
                    ..v1::PodAddresses::default()
                }),
                ..v1::PodFact::default()
            };
            world.say(&mut session, Report::Pod(pod)).expect("taken");
        }
        let synced = Report::Synced(v1::FactsSynced {});
        world.say(&mut session, synced).expect("taken");
        world.facts.update_audit(&mut audit);
        ["web-0", "web-1"].map(|name| match world.lookup(name) {
            Lookup::Known(fact, _) => fact,
            other => panic!("{other:?}"),
        })
    };
    let [first, second] = send_list(1, "10.0.0.2");
    assert!(Arc::ptr_eq(&first.template, &second.template));
    assert!(Arc::ptr_eq(&first.node, &second.node));
    let [app, other_app] = [&first, &second].map(|fact| fact.labels.get("app").expect("a label"));
    assert!(std::ptr::eq(app, other_app));

    let [unchanged, changed] = send_list(2, "10.0.0.3");
    assert!(Arc::ptr_eq(&unchanged, &first));
    assert!(!Arc::ptr_eq(&changed, &second));
    assert_eq!(Arc::strong_count(&second), 1, "the old row is still stored");
}

/// Promise: a heartbeat keeps the stamp, a change replaces it, and stale reports have none.
#[test]
fn only_changes_replace_the_stamp() {
    let cluster = berth_domain::id::ClusterId::new("test").expect("a name");
    let ledger = berth_domain::Ledger::new(cluster);
    let mut world = World::leading();
    let mut session = world.begin(1).expect("begins");
    let reports = [
        Report::Synced(v1::FactsSynced {}),
        Report::Heartbeat(v1::FactsHeartbeat::default()),
        pod("web-0", false),
    ];
    let [synced, after_heartbeat, after_change] = reports.map(|report| {
        world.say(&mut session, report).expect("taken");
        world.facts.stamp(&ledger).expect("a stamp")
    });
    assert!(synced == after_heartbeat && synced != after_change);
    world.clock.advance(STALE_AFTER_MS + 1);
    assert_eq!(world.facts.stamp(&ledger), None);
}
