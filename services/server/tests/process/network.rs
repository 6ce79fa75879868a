//! The stream that tells a node about its cluster, over the wire.

use crate::harness::*;
use crate::three::{Plan, leader};
use berth_client::{Client, Options};
use berth_proto::v1::{self, NetworkUpdate, RefusalCode};
use rustix::process::Signal;
use std::net::Ipv4Addr;
use std::path::Path;
use std::process::Command;
use tokio::time::timeout;
use tonic::Streaming;

pub fn client(endpoints: &[&Berthd]) -> Client {
    let options = Options::endpoints(endpoints.iter().map(|berthd| &berthd.client));
    Client::new(options).expect("a client").within(PATIENCE)
}

/// Opens a node's session, and returns its renewal.
pub async fn agent(client: &Client, node: &str) -> v1::RenewSessionRequest {
    let (node, boot_id) = (node.to_owned(), format!("boot-of-{node}"));
    let opening = v1::OpenSessionRequest {
        node: node.clone(),
        boot_id: boot_id.clone(),
        ..Default::default()
    };
    let epoch = client.open_session(opening).await.expect("a session").epoch;
    v1::RenewSessionRequest {
        node,
        boot_id,
        epoch,
        ..Default::default()
    }
}

/// As worker-1, which has everything up to `after`.
pub async fn watch(client: &Client, after: Option<&NetworkUpdate>) -> Streaming<NetworkUpdate> {
    let request = v1::WatchNetworkRequest {
        node: "worker-1".into(),
        origin: after.map(|last| last.origin.clone()).unwrap_or_default(),
        revision: after.map_or(0, |last| last.revision),
        accepts_ipv4_deltas: true,
    };
    client.watch_network(request).await.expect("a stream")
}

/// All updates up to the next synced one, as one.
pub async fn synced(stream: &mut Streaming<NetworkUpdate>) -> NetworkUpdate {
    let mut all = NetworkUpdate::default();
    while !all.synced {
        let next = timeout(PATIENCE, stream.message()).await.expect("in time");
        let bytes = prost::Message::encode_to_vec(&next.expect("no error").expect("no end"));
        prost::Message::merge(&mut all, &bytes[..]).expect("an update");
    }
    all
}

/// The next one that has nodes or addresses. On a stalled machine a heartbeat may come first.
async fn news(stream: &mut Streaming<NetworkUpdate>) -> NetworkUpdate {
    let read = async {
        loop {
            let next = synced(stream).await;
            if !next.nodes.is_empty() || !next.locations.is_empty() {
                return next;
            }
        }
    };
    timeout(PATIENCE, read).await.expect("news in time")
}

async fn end(stream: &mut Streaming<NetworkUpdate>) -> RefusalCode {
    let ended = async {
        loop {
            if let Err(status) = stream
                .message()
                .await
                .map(|update| update.expect("no plain end"))
            {
                return refusal(&status).code();
            }
        }
    };
    timeout(PATIENCE, ended).await.expect("the stream ends")
}

fn locations(update: &NetworkUpdate) -> Vec<(String, u64)> {
    let all = update
        .locations
        .iter()
        .flat_map(|at| at.addresses().map(|address| (address.to_string(), at.node)));
    all.collect()
}

async fn furnish(client: &Client) -> u64 {
    let pods = vswitch("pods", "10.0.3.0/24");
    client.create_vswitch(pods).await.expect("a vSwitch");
    client
        .register_node(node("worker-1"))
        .await
        .expect("a node")
        .id
}

async fn bind(client: &Client, container: &str) -> String {
    let mut bound = client.allocate(add(container)).await.expect("an address");
    bound.addresses.remove(0).address
}

/// Promise: a node gets a snapshot and then changes; it resumes without a snapshot, unless its revision is not of this ledger.
#[tokio::test]
async fn a_snapshot_then_changes() {
    let folder = directory();
    let berthd = Berthd::dev(folder.path(), &[]);
    let (client, watcher) = (client(&[&berthd]), client(&[&berthd]));
    let id = furnish(&client).await;
    let first = bind(&client, "first").await;
    let mut stream = watch(&watcher, None).await;
    let snapshot = synced(&mut stream).await;
    assert!(snapshot.begins_snapshot && !snapshot.partial);
    assert_eq!(locations(&snapshot), [(first.clone(), id)]);
    let number = snapshot.locations[0].ipv4_deltas[0];
    assert_eq!(Ipv4Addr::from_bits(number).to_string(), first);
    let subnet = &snapshot.subnets.as_ref().expect("subnets").subnets[0];
    assert_eq!(
        (&*subnet.cidr, &*subnet.networks[0]),
        ("10.0.3.0/24", "pods")
    );

    // The connection has moved to another thread, and still serves other calls.
    let second = bind(&watcher, "second").await;
    let change = news(&mut stream).await;
    assert_eq!(
        (locations(&change), &change.subnets),
        (vec![(second, id)], &None)
    );
    client.release(del("first")).await.expect("released");
    let resumed = synced(&mut watch(&client, Some(&change)).await).await;
    assert_eq!(
        (resumed.begins_snapshot, locations(&resumed)),
        (false, vec![(first, 0)])
    );
    let unchanged = synced(&mut watch(&client, Some(&resumed)).await).await;
    assert_eq!(
        (unchanged.begins_snapshot, locations(&unchanged)),
        (false, vec![])
    );
    let ahead = NetworkUpdate {
        revision: 1 << 30,
        ..resumed.clone()
    };
    let foreign = NetworkUpdate {
        origin: "another".into(),
        ..resumed
    };
    for last in [ahead, foreign] {
        assert!(
            synced(&mut watch(&client, Some(&last)).await)
                .await
                .begins_snapshot
        );
    }
    let (is_clean, said) = tokio::task::spawn_blocking(|| berthd.stop())
        .await
        .expect("stopped");
    assert!(is_clean && !said.contains("were cancelled"), "{said}");
    assert_eq!(end(&mut stream).await, RefusalCode::Unavailable);
}

/// Promise: a renewal's endpoint is stored once and streamed; an unusable one is a warning.
#[tokio::test]
async fn a_renewal_brings_the_endpoint() {
    let folder = directory();
    let berthd = Berthd::dev(folder.path(), &[]);
    let client = client(&[&berthd]);
    furnish(&client).await;
    let renewal = agent(&client, "worker-1").await;
    let endpoint = |address: &str| {
        Some(v1::NodeEndpoint {
            addresses: vec![address.into()],
            vxlan_port: 4789,
            networks: Vec::new(),
            macs: Vec::new(),
            tunnel_epoch: None,
        })
    };
    let renew = async |endpoint| {
        let renewal = v1::RenewSessionRequest {
            endpoint,
            ..renewal.clone()
        };
        client.renew_session(renewal).await.expect("renewed")
    };
    let mut stream = watch(&client, None).await;
    assert_eq!(synced(&mut stream).await.nodes[0].endpoint, None);

    for unusable in ["0.0.0.0", "worker-1"] {
        assert!(renew(endpoint(unusable)).await.warnings[0].contains("--node-ip"));
    }
    renew(endpoint("192.0.2.1")).await;
    let stored = news(&mut stream).await;
    assert_eq!(stored.nodes[0].endpoint, endpoint("192.0.2.1"));
    renew(endpoint("192.0.2.1")).await;
    renew(None).await;
    let name = "worker-1".into();
    let shown = client
        .get_node(v1::GetNodeRequest { name, stale: false })
        .await
        .expect("a node");
    assert_eq!(
        (shown.endpoint, shown.revision),
        (endpoint("192.0.2.1"), stored.revision)
    );
}

/// Promise: only a registered node watches, and its stream ends when it is removed.
#[tokio::test]
async fn only_a_registered_node_watches() {
    let folder = directory();
    let berthd = Berthd::dev(folder.path(), &[]);
    let client = client(&[&berthd]);
    furnish(&client).await;
    let mut stream = watch(&client, None).await;
    synced(&mut stream).await;
    let removal = v1::RemoveNodeRequest {
        name: "worker-1".into(),
        ..Default::default()
    };
    client.remove_node(removal).await.expect("removed");
    assert_eq!(end(&mut stream).await, RefusalCode::NotFound);
    let request = v1::WatchNetworkRequest {
        node: "worker-1".into(),
        ..Default::default()
    };
    let refused = client.watch_network(request).await.expect_err("it is gone");
    assert!(
        matches!(refused, berth_client::Error::Refused(why) if why.code() == RefusalCode::NotFound)
    );
}

/// Promise: a leader that is cut off ends its streams, and the client resumes at the next leader without a snapshot.
#[tokio::test]
async fn a_stream_resumes_at_the_next_leader() {
    let plan = Plan::new(3);
    let mut all = plan.begin();
    let old = all.remove(leader(&all.iter().collect::<Vec<_>>()).await);
    let (client, watcher) = (
        client(&[&all[0], &all[1]]),
        client(&[&all[0], &old, &all[1]]),
    );
    let id = furnish(&client).await;
    let mut stream = watch(&watcher, None).await;
    let snapshot = synced(&mut stream).await;

    all.iter().for_each(|one| one.signal(Signal::STOP));
    assert_eq!(end(&mut stream).await, RefusalCode::NotLeader);
    old.signal(Signal::STOP);
    all.iter().for_each(|one| one.signal(Signal::CONT));
    let address = bind(&client, "meanwhile").await;
    old.signal(Signal::CONT);
    let resumed = synced(&mut watch(&watcher, Some(&snapshot)).await).await;
    assert_eq!(
        (resumed.begins_snapshot, locations(&resumed)),
        (false, vec![(address, id)])
    );
}

/// Restores a backup of this server into a new directory in `folder`, and serves that.
pub async fn restored(berthd: &Berthd, folder: &Path) -> Berthd {
    let mut backup = client(&[berthd])
        .save_snapshot(Default::default())
        .await
        .expect("a backup");
    let mut bytes = Vec::new();
    while let Some(part) = backup.message().await.expect("a part") {
        bytes.extend(part.frames);
    }
    let (file, data) = (folder.join("backup"), folder.join("data"));
    std::fs::write(&file, bytes).expect("written");
    let mut restore = Command::new(env!("CARGO_BIN_EXE_berthd"));
    restore.args([
        "snapshot",
        "restore",
        "--reason",
        "a drill",
        "--no-unknown-nodes",
    ]);
    restore
        .args(["--cluster-id", "dev-restored", "--into"])
        .args([&data, &file]);
    let output = restore.output().expect("it runs");
    assert!(output.status.success(), "{output:?}");
    Berthd::dev(&data, &[])
}

/// Promise: a restored cluster has a new origin and sends a partial snapshot; the last node's report brings the complete one.
#[tokio::test]
async fn a_restored_cluster_is_partial_until_all_have_reported() {
    let (first, second) = (directory(), directory());
    let lost = Berthd::dev(first.path(), &[]);
    let before = client(&[&lost]);
    let id = furnish(&before).await;
    let address = bind(&before, "one").await;
    let last = synced(&mut watch(&before, None).await).await;
    let berthd = restored(&lost, second.path()).await;
    let client = client(&[&berthd]);
    let mut stream = watch(&client, Some(&last)).await;
    let partial = synced(&mut stream).await;
    assert!(partial.begins_snapshot && partial.partial && partial.origin != last.origin);
    assert_eq!((partial.nodes.len(), locations(&partial)), (1, vec![]));

    let one = add("one");
    let live = vec![v1::LiveSandbox {
        attachment: one.attachment,
        pod: one.pod,
        addresses: vec![address.clone()],
        ..Default::default()
    }];
    let report = v1::NodeReportRequest {
        node: one.node,
        boot_id: one.boot_id,
        live,
        ..Default::default()
    };
    client.node_report(report).await.expect("taken");
    let complete = loop {
        let next = synced(&mut stream).await;
        if next.begins_snapshot {
            break next;
        }
        assert!(next.partial, "only a snapshot ends it");
    };
    assert_eq!(
        (complete.partial, locations(&complete)),
        (false, vec![(address, id)])
    );
}
