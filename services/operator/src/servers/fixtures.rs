//! Builds snapshots of small clusters for tests.

use std::sync::Arc;

use berth_disks::{Disk, Folder, Lineage, State, Summary};
use k8s_openapi::api::core::v1::Node;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::disks::gather;
use super::folder_search::Folders;
use super::plan::Server;
use super::snapshot::Snapshot;
use super::volumes::HOSTNAME;

fn object<K: DeserializeOwned>(value: Value) -> K {
    serde_json::from_value(value).expect("an object")
}

/// Builds the Node `n{number}`, whose `Ready` condition has the status `ready`.
pub fn node(number: u64, ready: &str) -> Arc<Node> {
    let name = format!("n{number}");
    Arc::new(object(json!({
        "metadata": {"name": name, "uid": "first", "labels": {HOSTNAME: name}},
        "status": {"conditions": [{"type": "Ready", "status": ready}]},
    })))
}

/// Builds the data folder of a raft member. The last digit of `member_id` is used as its server's
/// number.
pub fn folder(member_id: u64, voters: &[u64], revision: u64) -> Folder {
    let summary = Summary {
        cluster_id: "first".into(),
        first_cluster_id: "first".into(),
        founded_wall_ms: 5,
        server: format!("berth-{}", member_id % 10),
        voters: voters.to_vec(),
        has_whole_history: true,
        member_id,
        revision,
        ..Summary::default()
    };
    Folder {
        name: format!("pvc-{member_id}"),
        summary: Some(summary),
    }
}

/// Builds the server `berth-{number}`, which runs on the node `n{number}` and is not ready.
pub fn server(number: u64, state: State, own: Folder) -> Server {
    let node = format!("n{number}");
    Server {
        pod: object(json!({
            "metadata": {"name": format!("berth-{number}")},
            "spec": {"nodeName": node, "containers": []},
            "status": {"phase": "Running"},
        })),
        claim: object(json!({"metadata": {"uid": own.name}, "spec": {"volumeName": own.name}})),
        hostname: Some(node.clone()),
        volume_node: Some(node),
        folder: own.name.clone(),
        disk: Some(Disk {
            state,
            own,
            ..Disk::default()
        }),
    }
}

/// Builds a snapshot with the ready nodes n0 to n4. `reported` holds the folders that n3 and n4
/// report, in that order.
pub fn snapshot(servers: Vec<Server>, reported: &[Folder]) -> Snapshot {
    let mut snapshot = Snapshot {
        set: object(json!({"metadata": {"annotations": {"berth.io/replicas": "3"}}})),
        nodes: (0..5).map(|number| node(number, "True")).collect(),
        servers,
        ..Snapshot::default()
    };
    let by_node = reported
        .iter()
        .zip(3..)
        .map(|(folder, number)| (format!("n{number}"), vec![folder.clone()]));
    snapshot.inventory.data = gather(&snapshot, Folders::from_iter(by_node));
    snapshot.inventory.lineage = folder(0, &[], 1).summary.map(|summary| Lineage {
        summary,
        former_ids: Vec::new(),
    });
    snapshot
}
