//! Servers on fewer nodes than replicas.

use super::*;

/// A server whose volume is on `volume`, and that runs there if `phase` is "Running".
fn server(name: &str, phase: &str, volume: Option<&str>) -> Server {
    let node = volume.filter(|_| phase == "Running");
    let pod = json!({"metadata": {"name": name}, "spec": {"nodeName": node, "containers": []}, "status": {"phase": phase}});
    let annotations = volume.map(|node| json!({"volume.kubernetes.io/selected-node": node}));
    let claim = json!({"metadata": {"uid": name, "annotations": annotations}, "spec": {"volumeName": volume}});
    Server {
        pod: serde_json::from_value(pod).expect("a pod"),
        claim: serde_json::from_value(claim).expect("a claim"),
        hostname: volume.map(str::to_owned),
        disk: (phase == "Running").then(Disk::default),
        ..Server::default()
    }
}

fn voters(names: &[&str]) -> Members {
    Members {
        voters: names.iter().map(ToString::to_string).collect(),
        ..Members::default()
    }
}

fn state(members: &Members, has_begun: bool) -> ClusterState<'_> {
    ClusterState {
        members,
        is_cluster_created: has_begun,
        may_grow: false,
        layout: Box::leak(Box::default()),
        rebuild: None,
        declared: &Value::Null,
    }
}

/// Promise: exactly one running server is told to create the cluster, whatever its number, and none once the cluster has begun.
#[test]
fn one_server_creates_the_cluster() {
    let servers = [
        server("berth-0", "Pending", None),
        server("berth-1", "Running", Some("a")),
        server("berth-2", "Running", Some("b")),
    ];
    assert_eq!(first_server(&servers[..1]), None);
    let members = first_server(&servers).expect("two run");
    assert_eq!(members.min_replicas(), 2);
    let told = |has_begun| {
        let marks = servers
            .iter()
            .map(|one| state(&members, has_begun).metadata_patch(one));
        Value::from_iter(marks.map(|marks| marks["annotations"][CLUSTER_STATE].clone()))
    };
    assert_eq!(told(false), json!([null, "new", null]));
    assert_eq!(told(true), json!(["existing", "existing", "existing"]));
}

/// Promise: a sole voter is kept from autoscalers, but not from a drain. Controls: one of three is not, and the user's choice stays.
#[test]
fn a_sole_voter_is_pinned() {
    let voter = server("berth-0", "Running", Some("a"));
    let (key, value) = AUTOSCALER_ANNOTATIONS[0];
    let one = voters(&["berth-0"]);
    let marks = state(&one, true).metadata_patch(&voter);
    assert_eq!(marks["annotations"][key], value);
    assert_eq!(marks["labels"][NO_REDUNDANCY], "true");

    let three = voters(&["berth-0", "berth-1", "berth-2"]);
    let marks = state(&three, true).metadata_patch(&voter);
    assert_eq!(marks["annotations"].get(key), Some(&Value::Null));
    assert_eq!(marks["labels"].get(NO_REDUNDANCY), Some(&Value::Null));

    let chosen = ClusterState {
        declared: &json!({key: "false"}),
        ..state(&one, true)
    };
    assert_eq!(chosen.metadata_patch(&voter)["annotations"].get(key), None);
}

/// Promise: an empty server gives a member's node back. Controls: it may stay on another node, and no possible member loses its claim.
#[test]
fn only_an_empty_server_gives_way() {
    let gives_way = |node, members: &[&str]| {
        let servers = [
            server("berth-0", "Pending", Some("a")),
            server("berth-1", "Running", Some(node)),
        ];
        intruder(&servers, &voters(members)).map(|one| one.pod.name_any())
    };
    assert_eq!(gives_way("a", &["berth-0"]).as_deref(), Some("berth-1"));
    assert_eq!(gives_way("b", &["berth-0"]), None);
    assert_eq!(gives_way("a", &["berth-0", "berth-1"]), None);
    assert_eq!(gives_way("a", &[]), None);
}

/// Promise: a voter on a network's disk gets the only node. One whose data are on another node does not (the control).
#[test]
fn a_voter_gets_the_only_node() {
    let mut servers = [
        server("berth-0", "Running", Some("new")),
        server("berth-1", "Pending", Some("old")),
    ];
    let members = voters(&["berth-1"]);
    assert!(in_a_voters_way(&servers, &members).is_none());
    servers[1].hostname = None;
    assert_eq!(
        in_a_voters_way(&servers, &members)
            .expect("one gives way")
            .pod
            .name_any(),
        "berth-0"
    );
}
