//! What shims say about their machines.

use crate::harness::*;
use crate::network::client;
use berth_client::LOCAL_ADDRESS_HEADER;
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

/// Returns the request as a machine at this IP address would send it through a proxy.
fn from<T>(address: &str, message: T) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    let value = address.parse().expect("a header's value");
    request.metadata_mut().insert(LOCAL_ADDRESS_HEADER, value);
    request
}

/// Promise: after a server's restart, a clone at another IP address gets new addresses, and neither
/// its DEL, its GC nor its agent frees the original's. A finding names them, and its command frees
/// them. Negative control: the GC of a reboot at the original's address frees them.
#[tokio::test]
async fn a_clone_frees_nothing() {
    const CLONE: &str = "192.0.2.2";
    const ORIGINAL: &str = "192.0.2.1";
    let folder = directory();
    let berthd = Berthd::dev(folder.path(), &[]);
    world(&mut berthd.admin().await, "10.0.3.0/24").await;
    let mut allocator = berthd.allocator().await;
    let mut on_second_network = add("c2");
    on_second_network
        .attachment
        .as_mut()
        .expect("a key")
        .network = "second".into();
    for request in [add("c1"), on_second_network] {
        let given = allocator.allocate(from(ORIGINAL, request)).await;
        given.expect("an address");
    }
    berthd.kill();
    let berthd = Berthd::dev(folder.path(), &[]);
    let client = client(&[&berthd]);
    client
        .list_warnings(Default::default())
        .await
        .expect("a leader");
    let mut allocator = berthd.allocator().await;

    let same_sandbox = v1::ReleaseRequest {
        boot_id: "boot-2".into(),
        ..del("c1")
    };
    let released = allocator.release(from(CLONE, same_sandbox)).await;
    assert!(!released.expect("a DEL").into_inner().released);
    let gc = |boot_id: &str, network: &str| v1::CollectRequest {
        cluster: "main".into(),
        network: network.into(),
        node: "worker-1".into(),
        boot_id: boot_id.into(),
        invoked_at_ms: 3_000,
        ..Default::default()
    };
    let collected = allocator.collect(from(CLONE, gc("boot-2", "pods"))).await;
    assert_eq!(collected.expect("a GC").into_inner().released, 0);
    let collected = allocator
        .collect(from(ORIGINAL, gc("boot-3", "second")))
        .await;
    assert_eq!(collected.expect("a GC").into_inner().released, 1);

    let same_pod = v1::AllocateRequest {
        attachment: key("c3"),
        boot_id: "boot-2".into(),
        invoked_at_ms: 60_000,
        ..add("c1")
    };
    let given = allocator.allocate(from(CLONE, same_pod)).await;
    assert_ne!(
        given.expect("an address").into_inner().addresses[0].address,
        "10.0.3.1"
    );
    let opening = v1::OpenSessionRequest {
        node: "worker-1".into(),
        boot_id: "boot-2".into(),
        ..Default::default()
    };
    let mut sessions = v1::sessions_client::SessionsClient::new(berthd.channel().await);
    let opened = sessions.open(from(CLONE, opening)).await;
    assert_eq!(opened.expect("a session").into_inner().allocations.len(), 1);

    let findings = client.list_warnings(Default::default()).await;
    let findings = format!("{:?}", findings.expect("a list").warnings);
    assert!(
        findings.contains("Berth keeps 10.0.3.1, because"),
        "{findings}"
    );
    assert!(
        findings.contains("--node worker-1 --boot-id boot-1"),
        "{findings}"
    );
    let release = |boot_id: &str| v1::ReleaseAllocationsRequest {
        node: "worker-1".into(),
        boot_id: boot_id.into(),
        ..Default::default()
    };
    let running = client.release_allocations(release("boot-2")).await;
    assert_eq!(running.expect_err("it runs").code(), RefusalCode::InUse);
    let released = client.release_allocations(release("boot-1")).await;
    assert_eq!(
        released.expect("released").allocations[0].addresses,
        ["10.0.3.1"]
    );
}
