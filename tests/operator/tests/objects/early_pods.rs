//! Pods that start before their objects exist, as in a Helm release.

use berth_operator_tests::pod::add;
use berth_testkit::polling::eventually;
use serde_json::{Value, json};

use crate::world::World;

const PODS: &str = "/api/v1/namespaces/shop/pods";
const BUDGET: &str = "
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: guarded, namespace: shop}
spec: {minAvailable: 1, selector: {matchLabels: {app: guarded}}}
";

/// Starts the first pod of this StatefulSet, as its controller and a kubelet would.
async fn start(world: &World, workload: &str) {
    let name = format!("{workload}-0");
    let owner = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "name": workload, "uid": "1", "controller": true});
    let pod = json!({
        "metadata": {"name": name, "labels": {"app": workload}, "ownerReferences": [owner]},
        "spec": {"nodeName": "worker-1", "containers": [{"name": "main", "image": "main"}]},
    });
    let kubernetes = &world.api.kubernetes;
    let pod = kubernetes.create(PODS, &pod).await;
    let request = add(&name, pod["metadata"]["uid"].as_str().expect("a uid"));
    let allocate = async || world.berth.allocate(request.clone()).await.ok();
    let given = eventually("an address", allocate).await;
    let address = &given.addresses[0].address;
    let status = json!({"phase": "Running", "podIP": address, "podIPs": [{"ip": address}]});
    let path = format!("{PODS}/{name}/status");
    kubernetes.patch(&path, &json!({"status": status})).await;
}

async fn is_evicted(world: &World, name: &str) -> bool {
    let pod: Option<Value> = world.api.kubernetes.get(&format!("{PODS}/{name}")).await;
    pod.expect("no kubelet removes it")["metadata"]["deletionTimestamp"].is_string()
}

/// Promise: with the chart's rights, the operator evicts a pod that started just before its IPClaim
/// or template. Control: a disruption budget protects its pod until it is deleted.
#[tokio::test(flavor = "multi_thread")]
async fn an_early_pod_is_evicted() {
    let world = World::start().await;
    let operator = world.operator(&["--evict-early-pods"]);
    let api = &world.api;
    api.reason("ipclaims/db-0", "Applied").await;
    operator.await_sync().await;
    api.apply(BUDGET).expect("valid");
    start(&world, "guarded").await;
    start(&world, "pay").await;

    let spec = "vSwitchOptions: [storage], addresses: [10.5.0.140]";
    api.declare("IPClaim", "guarded-0", spec).expect("valid");
    api.reason("ipclaims/guarded-0", "Applied").await;
    let spec = "workload: {kind: StatefulSet, name: pay}, vSwitch: storage, slots: 1, addresses: [10.5.0.141]";
    api.declare("IPClaimTemplate", "pay", spec).expect("valid");
    let note = api.event("pay-0", "StartedTooEarly").await;
    assert!(note.contains("before IPClaimTemplate shop/pay"), "{note}");
    assert!(is_evicted(&world, "pay-0").await);
    assert!(!is_evicted(&world, "guarded-0").await);

    api.kubectl("delete --namespace=shop poddisruptionbudget/guarded");
    let note = api.event("guarded-0", "StartedTooEarly").await;
    assert!(note.contains("before IPClaim shop/guarded-0"), "{note}");
    assert!(is_evicted(&world, "guarded-0").await);
}
