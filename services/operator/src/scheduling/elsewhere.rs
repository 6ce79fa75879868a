//! Recognises the pods that can only run on virtual or Windows nodes. Berth's requests and affinity could keep them from starting. Pure.
//!
//! A pod that merely tolerates such a node needs its requests: without them it would wait on a full node, and never overflow.

use berth_conventions::nodes::UNSUPPORTED;
use serde_json::{Value, json};

/// With "true" on a pod or its namespace, ACK puts the pod on a virtual node.
const SERVERLESS_LABELS: [&str; 2] = ["alibabacloud.com/eci", "alibabacloud.com/acs"];
/// With "eci_only" it does the same.
const BURST_ANNOTATION: &str = "alibabacloud.com/burst-resource";

/// The label selector for the namespaces whose pods may run on ordinary nodes.
pub fn other_namespaces() -> Value {
    let lacks = |key| json!({"key": key, "operator": "NotIn", "values": ["true"]});
    json!({"matchExpressions": SERVERLESS_LABELS.map(lacks)})
}

pub fn is_bound_there(pod: &Value) -> bool {
    let metadata = &pod["metadata"];
    let spec = &pod["spec"];
    let required =
        &spec["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"];
    let terms = items(&required["nodeSelectorTerms"]);
    SERVERLESS_LABELS
        .iter()
        .any(|key| metadata["labels"][key] == "true")
        || metadata["annotations"][BURST_ANNOTATION] == "eci_only"
        || spec["os"]["name"] == "windows"
        || UNSUPPORTED
            .iter()
            .any(|(key, value)| spec["nodeSelector"][key] == *value)
        || !terms.is_empty() && terms.iter().all(selects_only_those)
}

fn selects_only_those(term: &Value) -> bool {
    let requirements = items(&term["matchExpressions"]);
    UNSUPPORTED.iter().any(|(key, value)| {
        requirements.contains(&json!({"key": key, "operator": "In", "values": [value]}))
    })
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: each way to bind a pod to a virtual or Windows node is recognised, but no pod that may also run on another node.
    #[test]
    fn only_bound_pods_are_left_alone() {
        let with_terms = |operators: &[&str]| {
            let term = |operator| json!({"matchExpressions": [{"key": "type", "operator": operator, "values": ["virtual-kubelet"]}]});
            let required = json!({"nodeSelectorTerms": Value::from_iter(operators.iter().copied().map(str::to_owned).map(term))});
            json!({"spec": {"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": required}}}})
        };
        for pod in [
            json!({"metadata": {"labels": {"alibabacloud.com/eci": "true"}}}),
            json!({"metadata": {"annotations": {BURST_ANNOTATION: "eci_only"}}}),
            json!({"spec": {"os": {"name": "windows"}}}),
            json!({"spec": {"nodeSelector": {"kubernetes.io/os": "windows"}}}),
            with_terms(&["In"]),
        ] {
            assert!(is_bound_there(&pod), "{pod}");
        }
        for pod in [
            json!({"metadata": {"labels": {"alibabacloud.com/eci": "false"}}}),
            json!({"spec": {"tolerations": [{"operator": "Exists"}]}}),
            with_terms(&["In", "NotIn"]),
            with_terms(&[]),
        ] {
            assert!(!is_bound_there(&pod), "{pod}");
        }
    }
}
