//! What counts as proof.

use std::sync::Arc;

use serde_json::json;

use super::*;
use crate::servers::fixtures::{folder, node, server, snapshot};

/// Three voters on the nodes n0 to n2.
fn members() -> Members {
    let host = |at| Host {
        node: format!("n{at}"),
        node_uid: Some("first".into()),
        machine: "old/".into(),
        is_local: true,
        folder: format!("pvc-1{at}"),
        claim_uid: Some(format!("pvc-1{at}")),
        ..Host::default()
    };
    Members {
        voters: (0..3).map(|at| format!("berth-{at}")).collect(),
        hosts: (0..3).map(|at| (format!("berth-{at}"), host(at))).collect(),
        ..Members::default()
    }
}

/// Each node is a name and a machine id. All of them are silent, and have registered again.
fn loss(members: &Members, nodes: &[[&str; 2]]) -> Option<Loss> {
    let node = |[name, machine]: &[&str; 2]| {
        let node = json!({"metadata": {"name": name, "uid": "second"}, "status": {"nodeInfo": {"machineID": machine}}});
        Arc::new(serde_json::from_value(node).expect("a node"))
    };
    let snapshot = Snapshot {
        nodes: nodes.iter().map(node).collect(),
        ..Snapshot::default()
    };
    Loss::detect(&snapshot, members)
}

/// Promise: the deleted Nodes of a majority with local volumes are proof. Controls: silence, a network's disks, and a record that
/// a restore of Kubernetes has made void.
#[test]
fn deleted_nodes_prove_a_loss() {
    let mut members = members();
    assert!(
        loss(&members, &[["n0", "old"]])
            .expect("lost")
            .advice()
            .contains("berth recover")
    );
    assert!(
        loss(&members, &[["n0", "new"], ["n1", "new"]])
            .expect("lost")
            .advice()
            .contains("berth restore")
    );
    assert_eq!(loss(&members, &[["n0", "old"], ["n1", "old"]]), None);
    members
        .hosts
        .values_mut()
        .for_each(|host| host.is_local = false);
    assert_eq!(loss(&members, &[]), None);
    members.hosts.clear();
    assert_eq!(loss(&members, &[]), None);
}

/// Promise: a round that could not read Kubernetes starts the two minutes again.
#[test]
fn an_absent_api_server_proves_nothing() {
    let loss = loss(&members(), &[]).expect("lost");
    let mut timers = Timers::default();
    loss.lasted(&mut timers);
    let between = std::time::Instant::now();
    timers.next_round();
    assert!(between.elapsed() <= loss.lasted(&mut timers), "the control");
    timers.next_round();
    timers.next_round();
    assert!(loss.lasted(&mut timers) <= between.elapsed());
}

/// The three voters, on their recorded folders.
fn answering(states: [State; 3], reported: &[berth_disks::Folder]) -> Snapshot {
    let servers = (0..)
        .zip(states)
        .map(|(at, state)| server(at, state, folder(10 + at, &[10, 11, 12], 70)));
    snapshot(servers.collect(), reported)
}

/// Promise: voters that say "empty" are lost although their Nodes exist. Controls: unreadable data, a minority, and an old folder that
/// still exists or is on a silent node.
#[test]
fn an_empty_disk_proves_a_loss() {
    use State::{Empty, Running, Unreadable};
    let mut members = members();
    let is_lost = |states| Loss::detect(&answering(states, &[]), &members).is_some();
    assert!(is_lost([Empty, Empty, Running]));
    assert!(!is_lost([Empty, Unreadable, Running]));
    assert!(!is_lost([Empty, Running, Running]));

    members.hosts.get_mut("berth-0").expect("a host").node = "n3".into();
    let found = answering([Empty, Empty, Running], &[folder(10, &[10, 11, 12], 70)]);
    assert_eq!(Loss::detect(&found, &members), None);
    let mut silent = answering([Empty, Empty, Running], &[]);
    silent.nodes[3] = node(3, "Unknown");
    assert_eq!(Loss::detect(&silent, &members), None);
}

/// Promise: the survivor rebuilds, and newer data are named. Nobody rebuilds beside an unreadable survivor, or a majority on any disks.
#[test]
fn the_survivor_is_awaited_and_chosen() {
    let source = |last, reported: &[_]| {
        let snapshot = answering([State::Empty, State::Empty, last], reported);
        Loss::detect(&snapshot, &members())
            .expect("lost")
            .source(&snapshot)
    };
    let chosen = source(State::Running, &[folder(20, &[10, 11, 12], 71)]).expect("a source");
    assert_eq!(chosen.survivor.as_deref(), Some("berth-2"));
    assert!(chosen.unused[0].contains("pvc-20 on node n3"), "{chosen:?}");
    assert!(
        source(State::Unreadable, &[])
            .expect_err("a wait")
            .contains("berth-2")
    );
    assert!(
        source(State::Running, &[folder(20, &[20], 79)])
            .expect_err("a wait")
            .contains("majority")
    );
}

/// Promise: a shared ledger, a missing or outdated copy, and the value each leave the rebuild to a person.
#[test]
fn some_ledgers_wait_for_a_person() {
    let mut copy = LedgerCopy::default();
    assert!(manual_rebuild_reason(true, &copy, "").is_some());
    copy.position = Some(Default::default());
    assert_eq!(manual_rebuild_reason(true, &copy, ""), None, "the control");
    assert!(manual_rebuild_reason(false, &copy, "").is_some());
    assert!(manual_rebuild_reason(true, &copy, "too large").is_some());
    copy.shared_with = "the clusters a and b".into();
    assert!(manual_rebuild_reason(true, &copy, "").is_some());
}
