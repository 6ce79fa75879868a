//! Kubernetes' objects, as the API server gives them to the operator.

use crate::fleet::{Fleet, pod_text, uid_text};
use crate::make;
use berth_operator::{NetworkPolicy, Pod};
use serde_json::json;

/// The label "app" of the pods that the policy isolates.
pub const DATABASE: &str = "db";
/// That of the only pods that may reach them.
pub const CLIENT: &str = "web";

/// A pod's label "app".
pub fn app(pod: usize) -> &'static str {
    [DATABASE, CLIENT, "other", CLIENT][pod % 4]
}

/// The cluster's one NetworkPolicy.
pub fn policy() -> NetworkPolicy {
    let selector = |app| json!({"matchLabels": {"app": app}});
    let object = json!({
        "metadata": {"namespace": make::namespace().as_str(), "name": DATABASE, "uid": "policy"},
        "spec": {"podSelector": selector(DATABASE), "policyTypes": ["Ingress"], "ingress": [{"from": [{"podSelector": selector(CLIENT)}]}]},
    });
    serde_json::from_value(object).expect("a valid policy")
}

/// One incarnation of a pod.
pub fn pod(fleet: &Fleet, number: usize, uid: u64, node: usize) -> Pod {
    let pod = &fleet.pods[number];
    let mut metadata = json!({
        "namespace": make::namespace().as_str(), "name": pod_text(number), "uid": uid_text(uid), "labels": {"app": app(number)},
    });
    metadata["annotations"] = json!(fleet.annotations(number));
    let owner = pod
        .is_shared
        .then(|| make::WORKLOAD.to_owned())
        .or_else(|| fleet.vm_owner(number));
    if let Some((kind, name)) = owner.as_ref().and_then(|owner| owner.split_once('/')) {
        metadata["ownerReferences"] = json!([{"kind": kind, "name": name, "controller": true}]);
    }
    let object =
        json!({"metadata": metadata, "spec": {"nodeName": make::node_name(node).as_str()}});
    serde_json::from_value(object).expect("a valid pod")
}
