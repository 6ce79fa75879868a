//! Detects pods that can only run on virtual or Windows nodes. Berth does not run on such nodes, so
//! its resource requests and affinity could keep these pods from starting. This module does no I/O.
//!
//! A pod that can run on both ordinary and virtual nodes still needs the requests. Without them, it
//! could be placed on an ordinary node that has no addresses left, instead of on a virtual node.

use berth_conventions::nodes::UNSUPPORTED;
use serde_json::{Value, json};

/// The labels that make Alibaba Cloud's ACK run a pod on a virtual node, when set to "true" on the
/// pod or its namespace.
const SERVERLESS_LABELS: [&str; 2] = ["alibabacloud.com/eci", "alibabacloud.com/acs"];
/// The pod annotation that makes Alibaba Cloud's ACK run the pod on a virtual node, when set to
/// "eci_only".
const BURST_ANNOTATION: &str = "alibabacloud.com/burst-resource";

/// Returns a label selector that matches the namespaces whose pods may run on ordinary (not
/// virtual) nodes.
pub fn other_namespaces() -> Value {
    let lacks = |key| json!({"key": key, "operator": "NotIn", "values": ["true"]});
    json!({"matchExpressions": SERVERLESS_LABELS.map(lacks)})
}

/// Returns true if the pod can only run on a virtual or Windows node.
pub fn requires_unsupported_node(pod: &Value) -> bool {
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
        || !terms.is_empty() && terms.iter().all(selects_only_unsupported_nodes)
}

fn selects_only_unsupported_nodes(term: &Value) -> bool {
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
            assert!(requires_unsupported_node(&pod), "{pod}");
        }
        for pod in [
            json!({"metadata": {"labels": {"alibabacloud.com/eci": "false"}}}),
            json!({"spec": {"tolerations": [{"operator": "Exists"}]}}),
            with_terms(&["In", "NotIn"]),
            with_terms(&[]),
        ] {
            assert!(!requires_unsupported_node(&pod), "{pod}");
        }
    }
}
