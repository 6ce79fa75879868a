//! Which nodes can take a server.

use serde_json::{Value, json};

use super::describe;

/// Promise: a node that the scheduler would refuse is no spare. One that only waits for its network is (the control).
#[test]
fn a_spare_node_admits_the_server() {
    let term = json!({"matchExpressions": [{"key": "type", "operator": "NotIn", "values": ["virtual-kubelet"]}]});
    let pod = json!({
        "containers": [],
        "nodeSelector": {"pool": "system"},
        "tolerations": [{"key": "node.kubernetes.io/not-ready", "operator": "Exists"}],
        "affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [{}, term]}}},
    });
    let pod = serde_json::from_value(pod).expect("a spec");
    let usable = |labels: &Value, taint: &str, ready: &str| {
        let node = json!({
            "metadata": {"labels": labels},
            "spec": {"taints": [{"key": taint, "effect": "NoSchedule"}]},
            "status": {"conditions": [{"type": "Ready", "status": ready}]},
        });
        describe(&serde_json::from_value(node).expect("a node"), &pod)
            .obstacles
            .is_empty()
    };
    let system = &json!({"pool": "system"});
    let new = "node.kubernetes.io/not-ready";
    assert!(usable(system, new, "False"));
    assert!(!usable(system, new, "Unknown"));
    assert!(!usable(system, "gpu", "True"));
    assert!(!usable(&json!({"pool": "batch"}), new, "True"));
    assert!(!usable(
        &json!({"pool": "system", "type": "virtual-kubelet"}),
        new,
        "True"
    ));
}
