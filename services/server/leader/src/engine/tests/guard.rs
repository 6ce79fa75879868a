//! A node that says that the ledger has gone back, although it has not.

use super::cluster::{Cluster, run};
use super::samples::*;
use super::sessions::open;
use crate::backend::Backend;
use crate::guard::PositionStatus;
use crate::sessions::Report;
use berth_domain::id::NodeName;
use berth_proto::v1::LedgerPosition;
use berthd_allocator::sessions::Times;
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
