//! Which nodes get Berth.

use serde_json::{Value, json};

use crate::{VSWITCHES, rendered, rendered_with};

const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";

/// Promise: all five kinds of pod avoid virtual and Windows nodes, in each alternative of the user's affinity, which stays.
#[test]
fn no_pod_runs_on_a_virtual_or_windows_node() {
    let avoided = [
        json!({"key": "type", "operator": "NotIn", "values": ["virtual-kubelet"]}),
        json!({"key": "kubernetes.io/os", "operator": "NotIn", "values": ["windows"]}),
    ];
    let disk = json!({"key": "disk", "operator": "Exists"});
    let named = json!([{"key": "metadata.name", "operator": "In", "values": ["n1"]}]);
    let own = json!({"nodeAffinity": {REQUIRED: {"nodeSelectorTerms": [{"matchExpressions": [disk]}, {"matchFields": named}]}}});
    let usual = json!([{"matchExpressions": avoided}]);
    let merged = json!([{"matchExpressions": [disk, avoided[0], avoided[1]]}, {"matchFields": named, "matchExpressions": avoided}]);
    for (affinity, terms) in [(json!({}), &usual), (own, &merged)] {
        let values = format!(
            "--set-json=agent.affinity={affinity},server.affinity={affinity},operator.affinity={affinity}"
        );
        let manifest = rendered_with(&["--api-versions=batch/v1/Job", &values], &[VSWITCHES])
            .expect("it renders");
        let workloads = Vec::from_iter(
            manifest
                .split("\n---\n")
                .filter(|text| text.contains(" containers:")),
        );
        assert_eq!(workloads.len(), 5);
        for text in workloads {
            let object: Value = serde_saphyr::from_str(text).expect("YAML");
            let found = &object["spec"]["template"]["spec"]["affinity"]["nodeAffinity"][REQUIRED];
            let expected = if object["kind"] == "Job" {
                &usual
            } else {
                terms
            };
            assert_eq!(&found["nodeSelectorTerms"], expected, "{text}");
        }
    }
}

/// Promise: the servers let small nodes join only if the values say so.
#[test]
fn small_nodes_join_by_a_value() {
    let allows = |values: &[&str]| {
        rendered(values)
            .expect("it renders")
            .contains("BERTH_ALLOW_FEW_PODS: \"true\"")
    };
    assert!(allows(&[VSWITCHES, "cloud.allowFewPods=true"]));
    assert!(!allows(&[VSWITCHES]));
}

/// Promise: an only operator is evicted from a dead node within seconds. The server stays with its data (the control).
#[test]
fn the_operator_leaves_a_dead_node() {
    let manifest = rendered(&[VSWITCHES, "replicas=1"]).expect("it renders");
    let seconds = |kind: &str| {
        let head = format!("\nkind: {kind}\n");
        let text = manifest.split("\n---\n").find(|text| text.contains(&head));
        let object: Value = serde_saphyr::from_str(text.expect(kind)).expect("YAML");
        let all = object["spec"]["template"]["spec"]["tolerations"].as_array()?;
        let is_it = |one: &&Value| one["key"] == "node.kubernetes.io/unreachable";
        all.iter().find(is_it)?["tolerationSeconds"].as_u64()
    };
    assert_eq!(seconds("Deployment"), Some(5));
    assert_eq!(seconds("StatefulSet"), None);
}
