//! The problems that agents report of their networks.

use crate::harness::*;
use crate::network::{agent, client};
use berth_client::Client;
use berth_proto::v1;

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
        .map(|one| format!("{} {} {}: {}", one.kind, one.name, one.reason, one.message))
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
