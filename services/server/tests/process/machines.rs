//! What shims say about their machines.

use crate::harness::*;
use crate::network::client;
use berth_proto::v1::{self, RefusalCode};

/// Promise: after a server's restart, no ADD, DEL, GC or agent of a namesake frees a pod's address, and a finding names the node.
/// Negative control: the same GC from the node's own machine does.
#[tokio::test]
async fn a_namesake_frees_nothing() {
    let [own, other] = ["a", "b"].map(|digit| digit.repeat(32));
    let folder = directory();
    let berthd = Berthd::dev(folder.path(), &[]);
    world(&mut berthd.admin().await, "10.0.3.0/24").await;
    let first = v1::AllocateRequest {
        machine_id: own.clone(),
        ..add("c1")
    };
    client(&[&berthd])
        .allocate(first)
        .await
        .expect("an address");
    berthd.kill();
    let berthd = Berthd::dev(folder.path(), &[]);
    let client = client(&[&berthd]);

    let add = v1::AllocateRequest {
        machine_id: other.clone(),
        boot_id: "boot-2".into(),
        ..add("c1")
    };
    let del = v1::ReleaseRequest {
        machine_id: other.clone(),
        boot_id: "boot-2".into(),
        ..del("c1")
    };
    let gc = |machine_id: &str| v1::CollectRequest {
        cluster: "main".into(),
        network: "pods".into(),
        node: "worker-1".into(),
        boot_id: "boot-2".into(),
        machine_id: machine_id.into(),
        invoked_at_ms: 3_000,
        valid: Vec::new(),
    };
    let opening = v1::OpenSessionRequest {
        node: "worker-1".into(),
        boot_id: "boot-2".into(),
        machine: other.clone(),
        ..Default::default()
    };
    for error in [
        client.allocate(add).await.expect_err("an ADD"),
        client.collect(gc(&other)).await.expect_err("a GC"),
        client.open_session(opening).await.expect_err("an agent"),
    ] {
        assert_eq!(error.code(), RefusalCode::InUse, "{error}");
    }
    assert!(!client.release(del).await.expect("a DEL").released);
    let listed = client.list_warnings(Default::default()).await;
    let findings = listed.expect("a list").warnings;
    assert!(
        findings
            .iter()
            .any(|one| one.id == "DuplicateNodeName/Node/worker-1")
    );
    assert_eq!(client.collect(gc(&own)).await.expect("a GC").released, 1);
}
