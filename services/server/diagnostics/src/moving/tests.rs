use super::*;
use berth_domain::command::Header;
use berth_domain::id::ClusterId;
use berth_proto::v1::{self, facts_report::Report};
use berthd_facts::Session;
use berthd_replica::samples::{create_vswitch, register_node, stopped_clock};

const OLD: &str = "10.244.0.2";
const NEW: &str = "10.0.0.2";

fn pod(namespace: &str, address: &str) -> v1::PodFact {
    v1::PodFact {
        namespace: namespace.into(),
        name: "one".into(),
        node: "n1".into(),
        addresses: Some(v1::PodAddresses {
            status: address.split_whitespace().map(String::from).collect(),
            ..Default::default()
        }),
        ..Default::default()
    }
}

/// A cluster with one pod, in which the namespace "db" is chosen.
fn cluster(serve: &str, pod: v1::PodFact) -> (Ledger, Facts, Session) {
    let mut ledger = Ledger::new(ClusterId::new("test").expect("a name"));
    let header = Header {
        ledger_time_ms: 0,
        wall_time_ms: 1_000,
    };
    for proposal in [
        create_vswitch("a", "10.0.0.0/24", 1_000),
        register_node("n1", 0),
    ] {
        assert!(
            ledger.apply(&header, vec![proposal]).answers[0]
                .result
                .is_ok()
        );
    }
    let facts = Facts::new(stopped_clock());
    facts.lead([]);
    let begin = v1::FactsBegin {
        cluster: "main".into(),
        epoch: 1,
        ..Default::default()
    };
    let mut session = facts.begin(&begin).expect("begun");
    let beside = Some(v1::BesideFact {
        cidrs: vec!["10.244.0.0/16".into()],
        serve: serve.into(),
        namespaces: vec!["db".into()],
        ..Default::default()
    });
    let network = Some(v1::ClusterNetworkFact {
        beside,
        ..Default::default()
    });
    let reports = [
        Report::Workload(v1::WorkloadFact {
            network,
            ..Default::default()
        }),
        Report::Node(v1::NodeFact {
            name: "n1".into(),
            ready: true,
            ..Default::default()
        }),
        Report::Pod(pod),
        Report::Synced(v1::FactsSynced {}),
    ];
    for (version, report) in (1..).zip(reports.map(Some)) {
        session
            .report(v1::FactsReport { version, report })
            .expect("taken");
    }
    (ledger, facts, session)
}

/// Promise: a pod on the other network is a finding only if it asks for Berth, is chosen by name, or lies in neither range.
#[test]
fn only_misplaced_pods_are_findings() {
    let asking = || v1::PodFact {
        annotations: [("berth.io/static-address".into(), "keep".into())].into(),
        ..pod("web", OLD)
    };
    for (serve, pod, expected) in [
        ("chosen", pod("web", OLD), None),
        ("chosen", pod("web", "10.244.0.2 fd00::2"), None),
        ("chosen", pod("db", NEW), None),
        ("all", pod("web", OLD), None),
        ("none", pod("db", OLD), None),
        ("chosen", pod("db", OLD), Some(Reason::PodNotMoved)),
        ("all", asking(), Some(Reason::PodNotMoved)),
        ("chosen", asking(), Some(Reason::PodNotChosen)),
        ("none", asking(), Some(Reason::PodNotChosen)),
        (
            "chosen",
            pod("web", "10.9.0.2"),
            Some(Reason::PodOnOtherNetwork),
        ),
    ] {
        let (ledger, facts, _session) = cluster(serve, pod.clone());
        let found = crate::pod_network::findings(&ledger, &facts, &BTreeSet::new());
        let reasons = Vec::from_iter(found.into_iter().map(|one| one.reason));
        assert_eq!(reasons, Vec::from_iter(expected), "{serve} {pod:?}");
    }
}

/// Promise: nobody is told to re-create a pod on a node whose new pods do not reach Berth. Elsewhere they are (the control).
#[test]
fn a_blocked_node_is_mended_first() {
    let (ledger, facts, _session) = cluster("chosen", pod("db", OLD));
    for (blocked, advice) in [("n1", "; first mend node n1"), ("n2", "; re-create it")] {
        let found = crate::pod_network::findings(&ledger, &facts, &[blocked.into()].into());
        assert_eq!(found[0].reason, Reason::PodNotMoved);
        assert!(found[0].message.contains(advice), "{found:?}");
        assert_eq!(found[0].message.contains("re-create"), blocked != "n1");
    }
}

/// Promise: a plugin may go only after its last pod, and never by the facts of an operator that has left.
#[test]
fn a_plugin_may_go_after_its_last_pod() {
    let mut ending = pod("web", OLD);
    ending.addresses.get_or_insert_default().is_terminating = true;
    for (serve, pod, restarts, expected) in [
        ("all", pod("web", NEW), 0, [true, false]),
        ("all", pod("web", OLD), 1, [false, false]),
        ("all", pod("web", ""), 0, [false, false]),
        ("all", ending, 0, [false, false]),
        ("chosen", pod("db", NEW), 0, [false, false]),
        ("none", pod("web", NEW), 1, [false, false]),
        ("none", pod("web", OLD), 0, [false, true]),
    ] {
        let (ledger, facts, session) = cluster(serve, pod);
        let may_go = |one: &BesideStatus| [one.can_remove_other_plugin, one.can_uninstall_berth];
        let status = &statuses(&ledger, &facts)[0];
        assert_eq!(
            (status.pods_to_restart.len(), may_go(status)),
            (restarts, expected),
            "{status:?}"
        );
        drop(session);
        let status = &statuses(&ledger, &facts)[0];
        assert_eq!((status.other_pods, may_go(status)), (None, [false, false]));
    }
}
