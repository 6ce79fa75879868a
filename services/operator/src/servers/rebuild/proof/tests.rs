//! What counts as proof.

use std::sync::Arc;

use serde_json::json;

use super::*;

/// Three voters on the nodes n0 to n2.
fn members() -> Members {
    let host = |at| Host {
        node: format!("n{at}"),
        node_uid: Some("first".into()),
        machine: "old/".into(),
        is_local: true,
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
        set: Default::default(),
        template: Default::default(),
        servers: Vec::new(),
        unclaimed: Vec::new(),
        nodes: nodes.iter().map(node).collect(),
        operators: Vec::new(),
    };
    Loss::of(&snapshot, members)
}

/// Promise: only the deleted Nodes of a majority with local volumes are proof. Controls: silence, a network's disks, and a record that
/// a restore of Kubernetes has made void.
#[test]
fn only_deleted_nodes_prove_a_loss() {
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

/// Promise: the complete survivor that reaches furthest rebuilds. Nobody does beside a silent survivor, or a living majority.
#[test]
fn the_best_survivor_is_awaited_and_chosen() {
    let loss = loss(&members(), &[["n0", "old"]]).expect("lost");
    let survivor = |id, revision| Survivor {
        name: format!("berth-{id}"),
        id,
        voters: vec![0, 1, 2],
        has_whole_history: true,
        revision,
        ..Survivor::default()
    };
    let beside = |other| loss.best_survivor(&[survivor(0, 5), other]);
    assert_eq!(beside(survivor(7, 6)), Ok(Some("berth-7".into())));
    assert_eq!(
        beside(Survivor {
            has_whole_history: false,
            ..survivor(7, 6)
        }),
        Ok(Some("berth-0".into()))
    );
    assert!(
        beside(survivor(1, 6))
            .expect_err("two voters")
            .contains("majority")
    );
    assert!(
        loss.best_survivor(&[])
            .expect_err("silent")
            .contains("berth-0")
    );
}

/// Promise: a shared ledger, a missing or outdated copy, and the value each leave the rebuild to a person.
#[test]
fn some_ledgers_wait_for_a_person() {
    let mut copy = LedgerCopy::default();
    assert!(needs_a_person(true, &copy, "").is_some());
    copy.position = Some(Default::default());
    assert_eq!(needs_a_person(true, &copy, ""), None, "the control");
    assert!(needs_a_person(false, &copy, "").is_some());
    assert!(needs_a_person(true, &copy, "too large").is_some());
    copy.shared_with = "the clusters a and b".into();
    assert!(needs_a_person(true, &copy, "").is_some());
}
