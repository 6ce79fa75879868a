//! The pods of another network plugin, as policy peers and in the answers for administrators.

use crate::harness::*;
use crate::network::client;
use crate::network_policy::{ENFORCE, Node, bind, list, pod, shop};
use berth_proto::v1::{self, facts_report::Report};

const OLD: [&str; 2] = ["10.244.1.2", "fd00:244::2"];

fn showing(name: &str, addresses: &[&str], is_terminating: bool) -> Report {
    let status = addresses.iter().map(ToString::to_string).collect();
    Report::Pod(v1::PodFact {
        addresses: Some(v1::PodAddresses {
            status,
            is_terminating,
            ..Default::default()
        }),
        ..pod(name)
    })
}

/// Promise: another network's pod is a peer and has a name, also while it terminates or the leader lacks facts, until its address has a
/// new owner. A status gives no right to an address of Berth's (control).
#[tokio::test]
async fn another_networks_pod_is_a_peer() {
    let folder = directory();
    let berthd = Berthd::dev(folder.path(), &[]);
    let client = client(&[&berthd]);
    world(&mut berthd.admin().await, "10.0.3.0/24").await;
    let facts = [shop(), vec![showing("front", &OLD, true)]].concat();
    let _source = list(&berthd, "main", ENFORCE, facts.clone()).await;
    let mut node = Node::watch(&client, "worker-1").await;
    let admits_old = |node: &Node| OLD.map(|address| node.admits(address));
    node.until(|node| admits_old(node) == [true; 2]).await;

    for from in ["web/front", OLD[1]] {
        let request = v1::TraceRequest {
            from: from.into(),
            to: "web/db".into(),
            port: "5432".into(),
            ..Default::default()
        };
        let traced = client.trace(request).await.expect("an answer");
        assert!(
            traced.allowed
                && traced
                    .notes
                    .concat()
                    .contains("its egress rules are that plugin's"),
            "{traced:?}"
        );
    }
    let request = v1::WhoHasRequest {
        address: OLD[0].into(),
        ..Default::default()
    };
    let holder = client.who_has(request).await.expect("an answer");
    assert_eq!(holder.other_network.expect("a pod").pod, "front");

    // Without a list of policies, a new stream gets only revocations, as under a new leader.
    let _source = list(&berthd, "main", None, Vec::new()).await;
    let mut node = Node::resume(&client, "worker-1", node.state).await;
    node.until(|_| true).await;
    assert_eq!(admits_old(&node), [true; 2]);

    let mut source = list(&berthd, "main", ENFORCE, facts).await;
    source
        .say(showing("stranger", &OLD, false))
        .await
        .expect("taken");
    node.until(|node| admits_old(node) == [false; 2]).await;
    source
        .say(showing("front", &["10.0.3.200", "fd00:244::3"], false))
        .await
        .expect("taken");
    node.until(|node| node.admits("fd00:244::3")).await;
    assert!(!node.admits("10.0.3.200"));

    let (moved, _) = bind(&client, add("front")).await;
    source
        .say(showing("front", &[&moved], false))
        .await
        .expect("taken");
    node.until(|node| node.admits(&moved) && !node.admits("fd00:244::3"))
        .await;
}
