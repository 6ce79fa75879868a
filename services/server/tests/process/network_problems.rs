//! The problems that agents report of their networks.

use crate::harness::*;
use crate::network::{agent, client};
use crate::network_policy::{bind, list, pod};
use berth_client::Client;
use berth_proto::v1;
use berth_proto::v1::facts_report::Report;

pub fn problem(reason: &str, message: &str, peer: &str) -> v1::NetworkProblem {
    v1::NetworkProblem {
        reason: reason.into(),
        message: message.into(),
        peer: peer.into(),
    }
}

async fn events(client: &Client) -> Vec<String> {
    let listed = client
        .list_troubles(Default::default())
        .await
        .expect("a list");
    let troubles = listed.troubles.iter();
    troubles
        .map(|trouble| {
            format!(
                "{} {} {}: {}",
                trouble.kind, trouble.name, trouble.reason, trouble.message
            )
        })
        .collect()
}

/// Promise: a problem shows as an event, in the session and in a gauge, as plain and bounded text, while its peer's agent is alive.
#[tokio::test]
async fn problems_show_while_their_peer_is_alive() {
    let folder = directory();
    let berthd = Berthd::dev(folder.path(), &["--session-ttl-s", "20"]);
    let client = client(&[&berthd]);
    for name in ["worker-1", "worker-2"] {
        client.register_node(node(name)).await.expect("a node");
    }
    let (own, peer) = (
        agent(&client, "worker-1").await,
        agent(&client, "worker-2").await,
    );
    let report = async |network_problems| {
        let renewal = v1::RenewSessionRequest {
            network_problems,
            ..own.clone()
        };
        client.renew_session(renewal).await.expect("renewed");
    };
    let problems = vec![
        problem("Fire wall", "open\x1b\nit", ""),
        problem("PeerUnreachable", "allow UDP 4789", "worker-2"),
        problem("MtuTooLarge", "lower it", "worker-9"),
    ];
    let firewall = "Node worker-1 Firewall: open  it";
    let unreachable = "Node worker-1 PeerUnreachable: allow UDP 4789";
    eventually("both problems show", async || {
        client.renew_session(peer.clone()).await.expect("renewed");
        report(problems.clone()).await;
        events(&client).await == [firewall, unreachable]
            && berthd
                .scrape()
                .contains("berth_nodes_with_network_problems 1")
    })
    .await;
    eventually("the problem with a silent peer is hidden", async || {
        report(problems.clone()).await;
        events(&client).await == [firewall]
    })
    .await;
    report(vec![problem("Firewall", &"€".repeat(400), ""); 30]).await;
    let listed = client
        .list_sessions(Default::default())
        .await
        .expect("a list");
    let kept = &listed.sessions[0].network_problems;
    assert_eq!((kept.len(), kept[0].message.len()), (20, 900));
    assert!(events(&client).await[0].ends_with("(and 19 more: see `berthctl check`)"));
    report(Vec::new()).await;
    assert_eq!(events(&client).await, [""; 0]);
    assert!(
        berthd
            .fresh_scrape()
            .contains("berth_nodes_with_network_problems 0")
    );
}

/// Promise: a silent node that is drained or deleted is only a note. Any other is an error (the control).
#[tokio::test]
async fn a_scale_down_is_no_fault() {
    let folder = directory();
    let berthd = Berthd::dev(folder.path(), &["--session-ttl-s", "4"]);
    let client = client(&[&berthd]);
    world(&mut berthd.admin().await, "10.0.3.0/24").await;
    let request = add("logs");
    bind(&client, request.clone()).await;
    let endpoint = v1::NodeEndpoint {
        addresses: vec!["192.0.2.1".into()],
        ..Default::default()
    };
    let report = v1::NodeReportRequest {
        node: request.node.clone(),
        boot_id: request.boot_id.clone(),
        endpoint: Some(endpoint),
        ..Default::default()
    };
    client.node_report(report).await.expect("taken");
    let opening = v1::OpenSessionRequest {
        node: request.node,
        boot_id: request.boot_id,
        ..Default::default()
    };
    client.open_session(opening).await.expect("a session");
    let mut source = list(&berthd, "main", None, Vec::new()).await;
    for (state, owner, expected) in [
        ("failed", "DaemonSet/logs", "AgentSilent"),
        ("cordoned", "DaemonSet/logs", "NodeLeaving"),
        ("cordoned", "StatefulSet/logs", "AgentSilent"),
        ("deleted", "StatefulSet/logs", "NodeLeaving"),
        ("cordoned, ready", "DaemonSet/logs", "AgentSilent"),
    ] {
        let node = v1::NodeFact {
            name: "worker-1".into(),
            cordoned: state.contains("cordoned"),
            ready: state.contains("ready"),
            gone: state == "deleted",
            ..Default::default()
        };
        let pod = v1::PodFact {
            owner: owner.into(),
            ..pod("logs")
        };
        source.say(Report::Node(node)).await.expect("taken");
        source.say(Report::Pod(pod)).await.expect("taken");
        eventually(state, async || {
            let listed = client
                .list_warnings(Default::default())
                .await
                .expect("a list");
            let errors = listed.warnings.iter().filter(|one| one.severity == "error");
            let found = errors.chain(&listed.notes).filter(|one| one.kind == "Node");
            found.map(|one| one.reason.as_str()).eq([expected])
        })
        .await;
    }
}

/// Promise: a node that is tied to no machine yet can report under any identity. One that is tied cannot (the control).
#[tokio::test]
async fn a_node_reports_before_its_first_session() {
    let folder = directory();
    let berthd = Berthd::dev(folder.path(), &[]);
    let client = client(&[&berthd]);
    for (name, identity, is_taken) in [("n1", "n1", true), ("n2", "i-2", false)] {
        let register = v1::RegisterNodeRequest {
            identity: identity.into(),
            ..node(name)
        };
        client.register_node(register).await.expect("a node");
        let report = v1::NodeReportRequest {
            node: name.into(),
            identity: "i-9".into(),
            boot_id: "boot".into(),
            ..Default::default()
        };
        assert_eq!(client.node_report(report).await.is_ok(), is_taken);
    }
}
