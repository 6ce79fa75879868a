//! A pod that Kubernetes still lists on a dead node, and what the operator may do to it.

use berth_operator_tests::kubernetes::Kubernetes;
use berth_operator_tests::pod::add;
use berth_proto::v1::{Change, ReleaseClaimRequest};
use berth_testkit::polling::eventually;
use http::Method;
use serde_json::{Value, json};

use crate::world::{Api, DEPLOY, World, repeated_releases};

const POD: &str = "/api/v1/namespaces/shop/pods/db-0";
/// The examples claim it for that pod.
const ADDRESS: &str = "10.5.0.130";

/// Creates a running dual-stack pod of the Deployment gateway.
async fn create_pod(api: &Api) -> Value {
    let owner = json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "gateway-5d8", "uid": "1", "controller": true});
    let pod = json!({
        "metadata": {"name": "db-0", "labels": {"pod-template-hash": "5d8"}, "ownerReferences": [owner]},
        "spec": {"nodeName": "worker-1", "containers": [{"name": "main", "image": "main"}]},
    });
    api.kubernetes
        .create("/api/v1/namespaces/shop/pods", &pod)
        .await;
    let running = json!({"status": {
        "phase": "Running", "podIP": ADDRESS, "podIPs": [{"ip": ADDRESS}, {"ip": "fd00::130"}],
        "conditions": [{"type": "Ready", "status": "False"}],
    }});
    api.kubernetes
        .patch(&format!("{POD}/status"), &running)
        .await
}

/// Promise: an address that left its pod while the operator was down leaves the pod's status too, and nothing else changes. The
/// pod's Deployment, which is stuck with Recreate, gets a patch that works.
#[tokio::test(flavor = "multi_thread")]
async fn the_old_pod_loses_its_addresses() {
    let world = World::start().await;
    let api = &world.api;
    // A Node without conditions counts as unreachable.
    let node = json!({"metadata": {"name": "worker-1"}});
    api.kubernetes.create("/api/v1/nodes", &node).await;
    api.kubectl("-n shop create deployment gateway --image=main");
    api.kubectl(r#"-n shop patch deployment gateway -p {"spec":{"strategy":{"type":"Recreate","rollingUpdate":null}}}"#);
    let operator = world.operator(&[]);
    api.reason("ipclaims/db-0", "Applied").await;
    let before = create_pod(api).await;
    let request = add("db-0", before["metadata"]["uid"].as_str().expect("a uid"));
    let allocate = async || world.berth.allocate(request.clone()).await.ok();
    eventually("an address", allocate).await;
    assert!(operator.stop().await.success());

    api.kubernetes.end(POD).await;
    let release = ReleaseClaimRequest {
        change: Some(Change {
            reason: "the node is off".into(),
            ..Change::default()
        }),
        name: "default/shop/db-0".into(),
        confirmed_gone: true,
    };
    world.berth.release_claim(release).await.expect("released");
    let _operator = world.operator(&[]);
    let cleared = async || {
        let pod = api.kubernetes.get(POD).await.expect("the pod stays");
        pod["status"]["podIP"].is_null().then_some(pod)
    };
    let after = eventually("the address is removed", cleared).await;
    let mut expected = before["status"].as_object().expect("a status").clone();
    expected.retain(|key, _| !key.starts_with("podIP"));
    assert_eq!(after["status"], Value::Object(expected));

    let note = api.event("gateway", "RolloutStuck").await;
    let note: String = serde_json::from_str(&note).expect("a text");
    let command = note.split('`').nth(1).expect("a command");
    api.run("sh", &["-c", command], "").expect("patched");
    let surge =
        "-n shop get deployment gateway -o jsonpath={.spec.strategy.rollingUpdate.maxSurge}";
    assert_eq!(api.kubectl(surge), "0");
}

/// Promise: with the chart and with the plain manifest, the operator can remove a pod's addresses and change nothing else. Controls:
/// another account can, and so can the operator without the policy.
#[tokio::test(flavor = "multi_thread")]
async fn the_policy_allows_only_the_removal() {
    for release in repeated_releases() {
        let api = Api::start_with(&release, &[]).await;
        create_pod(&api).await;
        check_policy(&api, "berth", "berth-pod-status.berth").await;
        let manifest = format!("--filename={DEPLOY}/operator.yaml");
        api.run("kubectl", &["apply", &manifest], "")
            .expect("applied");
        check_policy(&api, "kube-system", "berth-operator-pod-status").await;
    }
}

async fn check_policy(api: &Api, namespace: &str, policy: &str) {
    let operator = Kubernetes::connect(&api.kubeconfig_of(namespace, "berth-operator"), None).await;
    let path = format!("{POD}/status?dryRun=All");
    let send = async |patch: &Value| operator.call(Method::PATCH, &path, Some(patch)).await;
    let removal = json!({"status": {"podIP": null, "podIPs": null}});
    let removal_with = |part: &str, key: &str, value: Value| {
        let mut patch = removal.clone();
        patch[part][key] = value;
        patch
    };
    let others = [
        json!({"status": {"podIP": "10.5.0.9", "podIPs": [{"ip": "10.5.0.9"}]}}),
        removal_with("status", "phase", json!("Failed")),
        removal_with("status", "conditions", Value::Null),
        removal_with("status", "message", json!("new")),
        removal_with("metadata", "labels", json!({"app": "other"})),
    ];
    for patch in &others {
        let refusal = async || {
            send(patch)
                .await
                .err()
                .filter(|why| why.contains("may only remove"))
        };
        eventually(&format!("{patch} is refused"), refusal).await;
        api.kubernetes.patch(&path, patch).await;
    }
    send(&removal).await.expect("allowed");
    api.kubectl(&format!("delete validatingadmissionpolicybinding {policy}"));
    for patch in &others {
        eventually("the role alone allows it", async || send(patch).await).await;
    }
}
