//! Nodes die at once, and their static pods start on others: three real replicas, nodes played by clients.

use crate::programs::steady_leader;
use berth_bench::storm::{DeathNotice, Storm, StormReport, measure};
use berth_testkit::process::Cluster;
use berth_testkit::repetitions;

fn storm(plan: impl FnOnce(Vec<String>) -> Storm) -> StormReport {
    let cluster =
        Cluster::start_with(3, &steady_leader()).unwrap_or_else(|error| panic!("{error}"));
    measure(&plan(cluster.endpoints())).expect("it can be run")
}

fn ten_of_fifty(endpoints: Vec<String>) -> Storm {
    Storm {
        cluster: berth_loadtest::Cluster::at(endpoints),
        nodes: 50,
        pods: repetitions(200, 1_000),
        dying: 10,
        notice: DeathNotice::Removed,
        is_notice_wrong: false,
    }
}

/// Promise: when 10 of 50 nodes die at once, each of their static pods has its address again on another node, no pod
/// shares its own, and the clients' records, the ledger and the history say the same.
#[test]
fn all_keep_their_addresses() {
    let stormed = storm(ten_of_fifty);
    let text = stormed.text();
    assert!(stormed.passed(), "{text}");
    let pods = repetitions(200, 1_000);
    assert_eq!(stormed.pods, [pods, pods / 5], "{text}");
    assert_eq!(
        stormed.correctness.counts.statics_kept,
        repetitions(40, 200),
        "{text}"
    );
    assert_eq!(stormed.history_asked, repetitions(240, 1_200), "{text}");
}

/// Promise: the same by Kubernetes' word that the nodes are out of service.
#[test]
fn by_the_word_of_kubernetes() {
    let pods: u32 = repetitions(100, 200);
    let stormed = storm(|endpoints| Storm {
        notice: DeathNotice::OutOfService,
        pods,
        ..ten_of_fifty(endpoints)
    });
    let text = stormed.text();
    assert!(stormed.passed(), "{text}");
    assert_eq!(stormed.pods, [pods, pods / 5].map(u64::from), "{text}");
}

/// Promise (negative control): were the nodes alive when they are said to be dead, each of their pods' addresses would be found doubled.
#[test]
fn a_wrong_word_is_found() {
    let stormed = storm(|endpoints| Storm {
        pods: 100,
        is_notice_wrong: true,
        ..ten_of_fifty(endpoints)
    });
    let text = stormed.text();
    assert!(!stormed.passed(), "{text}");
    assert_eq!(stormed.correctness.counts.duplicates, 20, "{text}");
}
