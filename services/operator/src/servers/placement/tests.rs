//! Where the servers go after Kubernetes has lost track of their data.

use berth_proto::v1::Member;

use super::*;
use crate::servers::fixtures::{folder, node, server, snapshot};

/// The claims lead to the members 10 to 12, whose successors 20 and 21 are on n3 and n4.
fn restored() -> Snapshot {
    let retired = |number| {
        server(
            number,
            State::Retired,
            folder(10 + number, &[10, 11, 12], 70),
        )
    };
    snapshot(
        (0..3).map(retired).collect(),
        &[20, 21].map(|id| folder(id, &[20, 21, 22], 79)),
    )
}

/// Promise: after a restore of etcd, the servers go to the newest voters' folders on any node, and every old claim goes.
#[test]
fn the_servers_follow_the_newest_majority() {
    let snapshot = restored();
    let mut members = Members::default();
    place_on_majority(&snapshot, &mut members).expect("placements");
    let expected = serde_json::json!({
        "berth-0": {"node": "n3", "folder": "pvc-20"},
        "berth-1": {"node": "n4", "folder": "pvc-21"},
    });
    assert_eq!(serde_json::json!(members.placements), expected);
    assert!(
        snapshot
            .servers
            .iter()
            .all(|server| is_displaced(server, &members))
    );
}

/// Promise (negative controls): no claim goes without a usable majority or a copy, beside another installation, or in a mere outage.
#[test]
fn a_doubt_moves_no_server() {
    let changes: [fn(&mut Snapshot); 5] = [
        |all| all.nodes[4] = node(4, "Unknown"),
        |all| all.nodes[0] = node(0, "Unknown"),
        |all| all.inventory.lineage = None,
        |all| {
            all.inventory.data[0]
                .folder
                .summary
                .as_mut()
                .expect("data")
                .founded_wall_ms = 9
        },
        |all| *all = snapshot(vec![server(0, State::Running, folder(10, &[10], 70))], &[]),
    ];
    for (at, change) in changes.into_iter().enumerate() {
        let mut snapshot = restored();
        change(&mut snapshot);
        assert_eq!(
            place_on_majority(&snapshot, &mut Members::default()),
            None,
            "{at}"
        );
    }
}

/// Promise: beside a leader, retired data make room for a member of their name. Controls: a member that a person has removed stays
/// out, and a present member and newer data stay.
#[test]
fn retired_data_give_way_to_a_leader() {
    let snapshot = restored();
    let is_outdated_beside = |id, name: &str, revision| {
        let list = ListMembersResponse {
            cluster_id: "first".into(),
            members: vec![Member {
                id,
                name: name.into(),
                ..Member::default()
            }],
            revision,
            ..ListMembersResponse::default()
        };
        is_outdated(
            &snapshot.servers[0],
            &list,
            folder(0, &[], 1).summary.as_ref(),
        )
    };
    assert!(is_outdated_beside(20, "berth-0", 79));
    assert!(!is_outdated_beside(21, "berth-1", 79));
    assert!(!is_outdated_beside(10, "berth-0", 79));
    assert!(!is_outdated_beside(20, "berth-0", 69));
}

/// Promise: a server that cannot join leaves its node for one that has worked. Control: one that is copying the data stays.
#[tokio::test(start_paused = true)]
async fn a_broken_node_keeps_no_server() {
    for (state, expected) in [(State::Empty, Some("n3")), (State::Running, None)] {
        let snapshot = snapshot(
            vec![server(0, state, folder(20, &[], 5))],
            &[folder(10, &[], 4)],
        );
        let members = Members::default();
        let mut timers = Timers::default();
        assert_eq!(move_stuck_server(&snapshot, &members, &mut timers), None);
        tokio::time::advance(JOINED_WITHIN * 2).await;
        let placements = move_stuck_server(&snapshot, &members, &mut timers);
        assert_eq!(
            placements.as_ref().map(|all| all["berth-0"].node.as_str()),
            expected
        );
    }
}

/// Promise: a placed server does not compete with spare servers for its node. Controls: it waits for its folder, and for the old pod's end.
#[test]
fn a_placed_server_is_bound_to_its_node() {
    let mut snapshot = snapshot(vec![server(0, State::Starting, folder(10, &[], 5))], &[]);
    let old_pod = snapshot.servers[0].pod.clone();
    snapshot.servers[0].pod.spec = None;
    let is_bound = |snapshot: &Snapshot, folder: &str| {
        let mut members = Members::default();
        members.placements.insert(
            "berth-0".into(),
            Placement {
                node: "n0".into(),
                folder: folder.into(),
            },
        );
        node_to_bind(&snapshot.servers[0], snapshot, &members) == Some("n0")
    };
    assert!(is_bound(&snapshot, "pvc-10"));
    assert!(!is_bound(&snapshot, "pvc-20"));
    snapshot.unclaimed.push((old_pod, None));
    assert!(!is_bound(&snapshot, "pvc-10"));
}
