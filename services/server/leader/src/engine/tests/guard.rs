//! Tests in which nodes or operators show that the ledger has been rolled back.

use super::cluster::{Cluster, run};
use super::samples::*;
use super::sessions::open;
use crate::backend::Backend;
use crate::guard::{PositionStatus, encode};
use crate::sessions::Report;
use berth_domain::Ledger;
use berth_domain::command::Header;
use berth_domain::id::NodeName;
use berth_domain::merge::{Fork, Offer};
use berth_proto::v1::facts_report::Report as Fact;
use berth_proto::v1::{self, LedgerPosition};
use berthd_allocator::sessions::Times;
use berthd_facts::{OPERATOR_EPOCH_MIN, Session};
use berthd_replica::failure::Failure;
use std::time::Duration;

fn name(node: &str) -> NodeName {
    NodeName::new(node).expect("a name")
}

async fn lie(backend: &Backend, node: &str) -> bool {
    let seen = LedgerPosition {
        revision: u64::MAX,
        ..backend
            .guard
            .answer(&LedgerPosition::default(), PositionStatus::Current)
    };
    recovers(backend, node, seen).await
}

/// Whether the cluster is recovering after this node's word.
async fn recovers(backend: &Backend, node: &str, seen: LedgerPosition) -> bool {
    let standing = backend.guard.admit(name(node), seen, async { false }).await;
    assert_eq!(standing.expect("it leads"), Ok(PositionStatus::Ahead));
    backend
        .reads
        .read(|ledger| ledger.is_recovering())
        .await
        .expect("it leads")
}

/// Promise: one node cannot stop a cluster that has served the others for a whole session. Two begin a recovery, but only once.
#[test]
fn a_lying_node_is_outvoted() {
    run(async {
        // Sessions are short for the guard, but none ends during the test.
        let times = Times {
            ttl_ms: 1,
            drift_ms: 600_000,
            ..Times::default()
        };
        let cluster = Cluster::begin_with_sessions(1, times).await;
        let (_, backend) = cluster.leader().await;
        furnish(&backend, "10.0.0.0/24", 0, &["n1", "n2"]).await;
        open(&backend, "n2", boot().as_str()).await;
        backend
            .guard
            .answer(&LedgerPosition::default(), PositionStatus::Current);
        tokio::time::sleep(Duration::from_millis(times.ttl_ms)).await;
        assert!(!lie(&backend, "n1").await);
        assert!(lie(&backend, "n2").await);
        let (_, backend) = cluster.leader().await;
        for node in ["n1", "n2"] {
            let report = Report {
                principal: local(),
                trace_id: None,
                node: name(node),
                identity: None,
                live: Vec::new(),
                unrecorded: Default::default(),
                endpoint: None,
                is_ahead: true,
            };
            backend
                .sessions
                .report_node(report)
                .await
                .expect("it is taken");
        }
        assert!(!lie(&backend, "n1").await);
        allocate(&backend, add("c1", "n2")).await;
    });
}

/// Promise: a node of another installation begins no recovery in a cluster that has pods. In an empty one it does (the control).
#[test]
fn a_stranger_is_outvoted_at_once() {
    for has_pods in [true, false] {
        run(async {
            let cluster = Cluster::begin_with_sessions(1, Times::of_ttl(600_000)).await;
            let (_, backend) = cluster.leader().await;
            furnish(&backend, "10.0.0.0/24", 0, &["n1", "n2"]).await;
            if has_pods {
                allocate(&backend, add("c1", "n2")).await;
            }
            open(&backend, "n2", boot().as_str()).await;
            let seen = LedgerPosition {
                founded_wall_ms: 1,
                ..backend
                    .guard
                    .answer(&LedgerPosition::default(), PositionStatus::Current)
            };
            assert_eq!(recovers(&backend, "n1", seen).await, !has_pods);
        });
    }
}

fn position(backend: &Backend) -> LedgerPosition {
    backend
        .guard
        .answer(&LedgerPosition::default(), PositionStatus::Current)
}

/// Promise: empty machines of another installation begin no recovery. One with pods does if they found the ledger empty, however late.
#[test]
fn empty_strangers_have_no_vote() {
    for had_pods in [true, false] {
        run(async {
            let cluster = Cluster::begin_with_sessions(1, Times::of_ttl(600_000)).await;
            let (_, backend) = cluster.leader().await;
            furnish(&backend, "10.0.0.0/24", 0, &["n1", "n2"]).await;
            if had_pods {
                allocate(&backend, add("c1", "n2")).await;
            }
            let stranger = |is_empty| LedgerPosition {
                founded_wall_ms: 1,
                is_empty,
                ..position(&backend)
            };
            for node in ["n3", "n4"] {
                assert!(!recovers(&backend, node, stranger(true)).await);
            }
            allocate(&backend, add("c2", "n2")).await;
            open(&backend, "n2", boot().as_str()).await;
            assert_eq!(recovers(&backend, "n1", stranger(false)).await, !had_pods);
        });
    }
}

/// Promise: a machine that served a restored copy is denied until it has a session. Another node's session changes nothing (the control).
#[test]
fn a_session_ends_a_denial() {
    run(async {
        let cluster = Cluster::begin_with_sessions(1, Times::of_ttl(600_000)).await;
        let (_, backend) = cluster.leader().await;
        furnish(&backend, "10.0.0.0/24", 0, &["n1", "n2"]).await;
        let seen = LedgerPosition {
            cluster_id: "copy".into(),
            restored_wall_ms: u64::MAX,
            is_empty: true,
            ..position(&backend)
        };
        let admitted = backend.guard.admit(name("n1"), seen, async { false }).await;
        assert!(admitted.expect("it leads").is_err());
        for (node, denials) in [("n2", 1), ("n1", 0)] {
            open(&backend, node, boot().as_str()).await;
            let ledger = backend.reads.read(Clone::clone).await.expect("it leads");
            assert_eq!(backend.guard.denials(&ledger).len(), denials);
        }
    });
}

async fn ledger_of(backend: &Backend) -> Ledger {
    backend.reads.read(Clone::clone).await.expect("it leads")
}

/// Connects an operator that lists these nodes.
fn connect_operator(backend: &Backend, nodes: &[&str]) -> Session {
    let begin = v1::FactsBegin {
        cluster: key("any").cluster.to_string(),
        epoch: OPERATOR_EPOCH_MIN,
        ..Default::default()
    };
    let mut session = backend.reads.facts().begin(&begin).expect("it leads");
    let nodes = nodes.iter().map(|node| {
        Fact::Node(v1::NodeFact {
            name: (*node).into(),
            ..Default::default()
        })
    });
    for (version, fact) in (1..).zip(nodes.chain([Fact::Synced(v1::FactsSynced {})])) {
        let report = Some(fact);
        let report = v1::FactsReport { version, report };
        session.report(report).expect("taken");
    }
    session
}

/// Offers the copy as an operator does. The leader restarts its actors when a recovery begins, and
/// a client repeats a call that meets that moment.
async fn offer(cluster: &Cluster, copy: Option<&Ledger>) {
    let offer = Offer {
        cluster: key("any").cluster,
        copy: copy.map(|ledger| Ledger::from_copy(ledger.copy()).expect("a copy")),
        is_dismissed: false,
        shown: Vec::new(),
    };
    loop {
        let (_, backend) = cluster.leader().await;
        let fork = Fork::new(&offer, &ledger_of(&backend).await);
        match backend.guard.merge(offer.clone(), false, fork).await {
            Err(Failure::NotLeader { .. }) => tokio::task::yield_now().await,
            merged => return merged.expect("merged"),
        }
    }
}

/// Promise: a newer copy is enough to start a recovery, and is merged before the operator may
/// overwrite it. Control: a copy whose changes the ledger already has starts no recovery.
#[test]
fn a_newer_copy_proves_a_rollback() {
    run(async {
        let cluster = Cluster::begin_with_sessions(1, Times::of_ttl(600_000)).await;
        let (_, backend) = cluster.leader().await;
        furnish(&backend, "10.0.0.0/24", 0, &["n1"]).await;
        let mut lost = ledger_of(&backend).await;
        offer(&cluster, Some(&lost)).await;
        assert!(!ledger_of(&backend).await.is_recovering());

        let header = Header {
            ledger_time_ms: lost.ledger_time_ms(),
            wall_time_ms: lost.wall_time_ms(),
        };
        let nodes = (0..20).map(|number| register_node(&format!("lost-{number}"), 0));
        lost.apply(&header, nodes.collect());
        lost.apply(&header, vec![create_vswitch("b", "10.0.1.0/24", 0)]);
        let position = encode(&lost.position());
        let compare = |ledger: &Ledger| {
            let cluster = key("any").cluster;
            let guard = &backend.guard;
            let verdict = guard.compare_copy(ledger, &cluster, Some(&position), false);
            [verdict.is_behind, verdict.is_wanted]
        };
        assert_eq!(compare(&ledger_of(&backend).await), [true; 2]);
        offer(&cluster, Some(&lost)).await;
        let (_, backend) = cluster.leader().await;
        let merged = ledger_of(&backend).await;
        assert!(merged.is_recovering());
        assert_eq!(
            (merged.vswitches().count(), merged.nodes().count()),
            (2, 21)
        );
        assert_eq!(compare(&merged), [false; 2]);
    });
}

/// Promise: a timeout alone does not end a recovery. The operator must also have offered its copy,
/// and Kubernetes must report the pods of each silent node.
#[test]
fn a_recovery_waits_for_the_operator() {
    run(async {
        let cluster = Cluster::begin_with_sessions(1, Times::of_ttl(600_000)).await;
        let (_, backend) = cluster.leader().await;
        furnish(&backend, "10.0.0.0/24", 0, &["n1", "n2"]).await;
        assert!(lie(&backend, "n1").await);
        let (_, backend) = cluster.leader().await;
        let may_end = async |silent: &[&str]| {
            let ledger = ledger_of(&backend).await;
            let recovery = ledger.recovery().expect("a recovery");
            let silent = Vec::from_iter(silent.iter().map(|node| name(node)));
            let facts = backend.reads.facts();
            facts.may_end_recovery(recovery, ledger.version(), silent.iter())
        };
        assert!(may_end(&[]).await, "the control: nobody is missing");
        assert!(!may_end(&["n2"]).await);
        let _operator = connect_operator(&backend, &["n2"]);
        assert!(!may_end(&[]).await);
        offer(&cluster, None).await;
        assert!(may_end(&["n2"]).await);
        assert!(!may_end(&["n1", "n2"]).await, "Kubernetes lacks n1");
    });
}
