//! What the leader does for nodes whose NetworkPolicy rules are old.

use crate::harness::*;
use crate::network::{client, restored};
use crate::network_policy::{ENFORCE, Node, bind, list, pod, shop};
use berth_client::Client;
use berth_proto::v1;
use berth_proto::v1::facts_report::Report;

/// Binds all addresses of a small subnet: the first to "front", the second to "other". Returns those two.
async fn fill_subnet(client: &Client) -> [String; 2] {
    let small = v1::CreateVSwitchRequest {
        // The leader notes who still admits an address while it cools, so this must outlast a stall.
        cooling_ms: 8_000,
        ..vswitch("pods", "10.0.3.0/29")
    };
    client.create_vswitch(small).await.expect("a vSwitch");
    client
        .register_node(node("worker-1"))
        .await
        .expect("a node");
    let bound = [
        bind(client, add("front")).await.0,
        bind(client, add("other")).await.0,
    ];
    for name in ["db", "fourth", "fifth", "sixth"] {
        bind(client, add(name)).await;
    }
    bound
}

/// Promise: an address that a cut-off node admits goes out after one that was released later, and then with a warning. Beside a
/// connected node it goes out first (control).
#[tokio::test]
async fn a_cut_off_nodes_peers_are_handed_out_last() {
    for is_cut_off in [true, false] {
        let folder = directory();
        let mut berthd = Berthd::dev(folder.path(), &[]);
        let client = client(&[&berthd]);
        let [front, other] = fill_subnet(&client).await;
        let _source = list(&berthd, "main", ENFORCE, shop()).await;
        let mut node = Node::watch(&client, "worker-1").await;
        node.until(|node| node.admits(&front)).await;
        // A stream that never acknowledges takes the first one's place.
        if is_cut_off {
            node = Node::resume(&client, "worker-1", node.state).await;
            node.until(|node| node.admits(&front)).await;
        }
        for name in ["front", "other"] {
            client.release(del(name)).await.expect("released");
        }
        until_free(&client, 2).await;
        let order = [
            bind(&client, add("next")).await.0,
            bind(&client, add("last")).await.0,
        ];
        if is_cut_off {
            let warning = berthd.until("may still admit it");
            assert!(
                warning.contains(&format!("{front} went to pod web/last")),
                "{warning}"
            );
            assert_eq!(order, [other, front]);
        } else {
            assert_eq!(order, [front, other]);
        }
    }
}

async fn until_free(client: &Client, count: u64) {
    let is_free = async || {
        let listed = client
            .list_vswitches(Default::default())
            .await
            .expect("a list");
        listed.vswitches[0].counts[0].free == count.to_string()
    };
    eventually("the addresses have cooled", is_free).await;
}

/// Promise: a restore without the operator takes no rights from a pod that is younger than the backup. One that its node does not
/// report loses them (control).
#[tokio::test]
async fn a_restore_revokes_only_what_has_ended() {
    let (first, second) = (directory(), directory());
    let lost = Berthd::dev(first.path(), &[]);
    world(&mut lost.admin().await, "10.0.3.0/24").await;
    let berthd = restored(&lost, second.path()).await;
    let (old, client) = (client(&[&lost]), client(&[&berthd]));
    let replica = v1::PodFact {
        labels: pod("front").labels,
        ..pod("ended")
    };
    let _source = list(
        &lost,
        "main",
        ENFORCE,
        [shop(), vec![Report::Pod(replica)]].concat(),
    )
    .await;
    let [running, ended] = [
        bind(&old, add("front")).await.0,
        bind(&old, add("ended")).await.0,
    ];
    let mut node = Node::watch(&old, "worker-1").await;
    node.until(|node| node.admits(&running) && node.admits(&ended))
        .await;

    let mut node = Node::resume(&client, "worker-1", node.state).await;
    let front = add("front");
    let live = vec![v1::LiveSandbox {
        attachment: front.attachment,
        pod: front.pod,
        addresses: vec![running.clone()],
        ..Default::default()
    }];
    let report = v1::NodeReportRequest {
        node: front.node,
        boot_id: front.boot_id,
        live,
        ..Default::default()
    };
    client.node_report(report).await.expect("taken");
    node.until(|node| !node.admits(&ended)).await;
    assert!(node.admits(&running));
}
