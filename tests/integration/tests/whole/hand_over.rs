//! A static address between two sandboxes, as the shim tells it to the runtime.

use berth_proto::v1::{AllocateRequest, AttachmentKey, OpenSessionRequest, PodIdentity};
use berth_testkit::berthctl;
use berth_testkit::polling::wait_for;
use berth_testkit::process::{Cluster, Setup};
use serde_json::{Value, json};

use crate::programs::{add, client, printed};

/// Gives shop/web-0 its address on worker-1, in the place of an agent that then falls silent.
async fn hold(endpoints: &[String]) {
    let client = client(endpoints);
    let session = OpenSessionRequest {
        node: "worker-1".into(),
        boot_id: "boot-1".into(),
        can_fence: true,
        ..Default::default()
    };
    let session = client.open_session(session).await.expect("a session");
    let request = AllocateRequest {
        attachment: Some(AttachmentKey {
            cluster: "default".into(),
            network: "pods".into(),
            container_id: "here".into(),
            interface: "eth0".into(),
        }),
        pod: Some(PodIdentity {
            namespace: "shop".into(),
            name: "web-0".into(),
            uid: "uid-here".into(),
        }),
        node: "worker-1".into(),
        boot_id: "boot-1".into(),
        invoked_at_ms: 1,
        session_epoch: session.epoch,
        ..Default::default()
    };
    client.allocate(request).await.expect("an address");
}

/// The error of the same pod's ADD on worker-2, and its details.
fn refusal(endpoints: &[String]) -> (Value, Value) {
    let ipam = json!({
        "type": "berth-cni", "endpoints": endpoints, "node": "worker-2", "deadline_ms": 2_000,
    });
    // The server refuses half a second before the deadline. On a busy machine the shim may have given up by then.
    wait_for("the server's refusal", || {
        let answer = add(&ipam, "0", &[]);
        assert_eq!(answer.exit, 1, "{answer:?}");
        let error = printed(&answer);
        let details = error["details"].as_str().unwrap_or_default();
        let details: Value = serde_json::from_str(details).unwrap_or_default();
        if details["reason"] == "HELD_BY_LIVE_HOLDER" {
            Ok((error.clone(), details))
        } else {
            Err(error.to_string())
        }
    })
}

/// Promise: an ADD that comes while its static address settles is told so, with the time that is left: code 105 and
/// retry_after_ms; while the address has a live holder it is code 104, with the holder and without a time.
#[test]
fn a_pending_hand_over_says_when() {
    // The hand-over waits for the old node's fence, which outlasts the test.
    let setup = Setup::default().flag("--session-ttl-s", "3600");
    let cluster = Cluster::start_with(1, &setup).expect("it starts");
    let endpoints = cluster.endpoints();
    for line in [
        "vswitch create pods --zone a --cidr 10.0.3.0/24 --fencing lease",
        "node register worker-1 --zone a",
        "node register worker-2 --zone a",
        "claim create shop/web-0 --vswitch pods",
    ] {
        berthctl::run(&endpoints, line);
    }
    tokio::runtime::Runtime::new()
        .expect("a runtime")
        .block_on(hold(&endpoints));

    let (error, details) = refusal(&endpoints);
    assert_eq!(error["code"], 104, "{error}");
    let live = json!({"holder": "sandbox here on node worker-1", "reason": "HELD_BY_LIVE_HOLDER"});
    assert_eq!(details, live);

    berthctl::run(&endpoints, "claim release shop/web-0 --confirmed-gone");
    let (error, details) = refusal(&endpoints);
    assert_eq!(error["code"], 105, "{error}");
    let after_ms = details["retry_after_ms"].as_u64().expect("a number");
    assert!((1..=3_600_000).contains(&after_ms), "{details}");
    let message = error["msg"].as_str().expect("text");
    assert!(
        message.contains(&format!("try again in {after_ms} ms")),
        "{message}"
    );
}
