//! What a later version wrote, in a running replica's log.

use super::cluster::{Cluster, run};
use super::samples::*;
use berth_domain::command::{Command, Header, SetClusterVersion};
use berth_domain::outcome::Refusal;
use berth_domain::version::{ClusterVersion, V1, V7, V12, V13, supported_versions};
use berthd_replica::codec::{Entry, encode_entry};
use berthd_replica::failure::Failure;
use bytes::Bytes;

fn entry() -> Entry {
    Entry {
        header: Header {
            ledger_time_ms: 1,
            wall_time_ms: 1,
        },
        leader_boot: [7; 16],
        batch: 1,
        proposals: vec![create_vswitch("z", "10.9.0.0/24", 0)],
        version: V1,
    }
}

/// Puts these bytes into the log of a replica that serves, and says how it ended and whether any of them took effect.
async fn ended_by(bytes: Vec<u8>) -> (String, bool) {
    let mut cluster = Cluster::begin(1).await;
    let (_, backend) = cluster.leader().await;
    furnish(&backend, "10.0.0.0/24", 0, &["n1"]).await;
    let engine = cluster.engines.get_mut(&1).expect("runs");
    engine.handle().propose(Bytes::from(bytes)).expect("taken");
    let stopped = engine.stopped().await.to_string();
    // The ledger of a replica that has stopped is not asked; its directory says what it would say.
    drop(backend);
    cluster.end(1).await;
    let history = berth_store::Directory::open(&cluster.path(1), Default::default())
        .and_then(|directory| directory.history())
        .expect("whole");
    let took_effect = history.1.through().revision > 3;
    (stopped, took_effect)
}

/// Promise: an unknown command in the log stops the node, with the way out, and nothing of its entry takes effect.
#[test]
fn an_unknown_command_stops_the_node() {
    run(async {
        // As a later version would write it: a known command, then one in a field that there is not.
        let field = |number, bytes: &[u8], to: &mut Vec<u8>| {
            prost::encoding::bytes::encode(number, &bytes.to_vec(), to);
        };
        let (mut bytes, mut proposal) = (encode_entry(&entry()), Vec::new());
        field(1, b"local", &mut proposal);
        field(99, &[8, 1], &mut proposal);
        field(5, &proposal, &mut bytes);
        let (stopped, took_effect) = ended_by(bytes).await;
        assert!(
            stopped.contains("a command that this release does not support"),
            "{stopped}"
        );
        assert!(
            stopped.contains("run the same release as the other servers"),
            "{stopped}"
        );
        assert!(!took_effect);
    });
}

/// Promise: an unknown field in a known command stops the node: the other replicas would do what it says.
#[test]
fn an_unknown_field_stops_the_node() {
    run(async {
        let mut bytes = encode_entry(&entry());
        prost::encoding::uint64::encode(77, &5, &mut bytes);
        let (stopped, took_effect) = ended_by(bytes).await;
        assert!(
            stopped.contains("fields that this release does not support"),
            "{stopped}"
        );
        assert!(!took_effect);
    });
}

/// Promise: an entry that was written at a later cluster version stops the node, with both versions said.
#[test]
fn a_later_version_stops_the_node() {
    run(async {
        let version = ClusterVersion(supported_versions().highest.0 + 1);
        let later = Entry { version, ..entry() };
        let (stopped, took_effect) = ended_by(encode_entry(&later)).await;
        let expected = format!(
            "written at cluster version {version}, but this release supports {}",
            supported_versions()
        );
        assert!(stopped.contains(&expected), "{stopped}");
        assert!(!took_effect);
    });
}

/// Promise (negative control): the same bytes without what is unknown stop nobody and take effect.
#[test]
fn known_bytes_take_effect() {
    run(async {
        let cluster = Cluster::begin(1).await;
        let (_, backend) = cluster.leader().await;
        furnish(&backend, "10.0.0.0/24", 0, &["n1"]).await;
        let bytes = Bytes::from(encode_entry(&entry()));
        cluster.engines[&1].handle().propose(bytes).expect("taken");
        let named = |ledger: &berth_domain::Ledger, _: &_| ledger.vswitches().count() == 2;
        while !backend.reads.read_stale(named).await.expect("runs") {
            tokio::task::yield_now().await;
        }
        drop(backend);
        cluster.shutdown().await;
    });
}

/// Promise: on a whole replica a command ahead of the cluster version is refused and not proposed; after the raise it is
/// decided, and a restart keeps the version.
#[test]
fn the_version_opens_its_commands() {
    run(async {
        let mut cluster = Cluster::begin(1).await;
        let (_, backend) = cluster.leader().await;
        furnish(&backend, "10.0.0.0/24", 0, &["n1"]).await;
        let refused = failure(backend.admission.propose(delete_reporter()).await);
        assert!(
            matches!(
                refused,
                Failure::Refused(Refusal::VersionTooLow { needed: V13, .. })
            ),
            "{refused}"
        );
        done(
            &backend,
            proposal(Command::SetClusterVersion(SetClusterVersion { to: V13 })),
        )
        .await;
        assert_eq!(backend.reads.versions().current(), V13);
        let decided = backend
            .admission
            .propose(delete_reporter())
            .await
            .expect("proposed");
        assert!(decided.result.is_ok(), "{decided:?}");
        drop(backend);
        cluster.end(1).await;
        cluster.restart(1).await;
        let (_, backend) = cluster.leader().await;
        assert_eq!(backend.reads.versions().current(), V13);
        let decided = backend
            .admission
            .propose(delete_reporter())
            .await
            .expect("proposed");
        assert!(decided.result.is_ok(), "{decided:?}");
        drop(backend);
        cluster.shutdown().await;
    });
}

/// Promise: a new cluster begins at what its first leader's program applies, with its first command and without waiting for a
/// member that never came: its place can be taken.
#[test]
fn a_new_cluster_begins_at_its_programs_version() {
    run(async {
        let mut cluster = Cluster::begin_at(3, V13).await;
        cluster.end(3).await;
        let (_, backend) = cluster.leader().await;
        let first = done(&backend, create_vswitch("z", "10.9.0.0/24", 0)).await;
        assert_eq!(first.revision.0, 2, "the version came first");
        let decided = backend
            .admission
            .propose(delete_reporter())
            .await
            .expect("proposed");
        assert!(decided.result.is_ok(), "{decided:?}");
        drop(backend);
        cluster.shutdown().await;
    });
}

/// Promise (negative control): a cluster that has begun already stays where it is when a newer program leads it.
#[test]
fn an_old_cluster_stays_where_it_is() {
    run(async {
        let mut cluster = Cluster::begin(1).await;
        let (_, backend) = cluster.leader().await;
        done(&backend, create_vswitch("z", "10.9.0.0/24", 0)).await;
        drop(backend);
        cluster.end(1).await;
        cluster.upgrade(V13);
        cluster.restart(1).await;
        let (_, backend) = cluster.leader().await;
        let refused = failure(backend.admission.propose(delete_reporter()).await);
        assert!(
            matches!(refused, Failure::Refused(Refusal::VersionTooLow { .. })),
            "{refused}"
        );
        drop(backend);
        cluster.shutdown().await;
    });
}

/// A command that needs cluster version 13.
fn delete_reporter() -> berth_domain::command::Proposal {
    proposal(Command::DeleteReporter(key("any").cluster))
}

/// Promise: a leader raises an old ledger to cluster version 12 before it makes any other change,
/// and no further. The ledger is old because its first event sets version 7. Control: a ledger at
/// 12 is left alone.
#[test]
fn an_old_ledger_is_raised_before_any_other_change() {
    run(async {
        for (stored, raises) in [(V7, 1), (V12, 0)] {
            let cluster = Cluster::begin_at(1, stored).await;
            let (_, backend) = cluster.leader().await;
            assert_eq!(backend.reads.versions().current(), V12);
            let first = done(&backend, create_vswitch("z", "10.9.0.0/24", 0)).await;
            assert_eq!(first.revision.0, 2 + raises, "only versions came before");
            drop(backend);
            cluster.shutdown().await;
        }
    });
}

/// Promise: a new cluster is at its first version as soon as its leader says that it serves, so no first command is too new.
#[test]
fn a_new_cluster_serves_at_its_first_version() {
    run(async {
        let cluster = Cluster::begin_at(3, supported_versions().highest).await;
        let (_, backend) = cluster.leader().await;
        assert_eq!(
            backend.reads.versions().current(),
            supported_versions().highest
        );
        drop(backend);
        cluster.shutdown().await;
    });
}
