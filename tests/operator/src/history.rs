//! A random history of a cluster: objects come, change, go, and come back under the same name.

use berth_testkit::random::Random;
use serde_json::{Value, json};

use crate::kubernetes::Kubernetes;

/// Few names of each kind, so that each is used again and again; more of pods than fit on one page of a list.
const NAMES: u64 = 4;
const PODS: u64 = 16;
/// Where everything is that is in a namespace.
const NAMESPACE: &str = "shop";

/// Kinds of change, with how many names each kind has.
const KINDS: [(&str, u64); 5] = [
    ("nodes", NAMES),
    ("namespaces", NAMES),
    ("statefulsets", NAMES),
    ("deployments", NAMES),
    ("pods", PODS),
];

/// Makes so many changes; the same ones for the same seed.
pub async fn play(kubernetes: &Kubernetes, seed: u64, changes: u32) {
    let mut random = Random::new(seed);
    begin(kubernetes).await;
    for _ in 0..changes {
        // Half of the changes are pods', as in real clusters.
        let pods = KINDS[KINDS.len() - 1];
        let (kind, names) = if random.below(2) == 0 {
            pods
        } else {
            *random.pick(&KINDS)
        };
        let name = format!("{}-{}", kind.trim_end_matches('s'), random.below(names));
        change(kubernetes, kind, &name, &mut random).await;
    }
}

/// What every history needs.
pub async fn begin(kubernetes: &Kubernetes) {
    let namespace = format!("/api/v1/namespaces/{NAMESPACE}");
    if kubernetes.get(&namespace).await.is_none() {
        let object = object("v1", "Namespace", NAMESPACE);
        kubernetes.create("/api/v1/namespaces", &object).await;
    }
}

/// Where objects of this kind are made.
fn folder(kind: &str) -> String {
    match kind {
        "nodes" | "namespaces" => format!("/api/v1/{kind}"),
        "pods" => format!("/api/v1/namespaces/{NAMESPACE}/pods"),
        _ => format!("/apis/apps/v1/namespaces/{NAMESPACE}/{kind}"),
    }
}

async fn change(kubernetes: &Kubernetes, kind: &str, name: &str, random: &mut Random) {
    let folder = folder(kind);
    let path = format!("{folder}/{name}");
    if kubernetes.get(&path).await.is_none() {
        kubernetes.create(&folder, &new(kind, name, random)).await;
    } else if random.below(3) == 0 {
        kubernetes.delete(&path).await;
    } else if kind == "pods" && random.below(4) == 0 {
        // It has its address until it is gone.
        kubernetes.end(&path).await;
    } else if kind == "pods" && random.below(3) == 0 {
        let phase = *random.pick(&["Running", "Succeeded", "Failed"]);
        let status = json!({"status": {"phase": phase}});
        kubernetes.patch(&format!("{path}/status"), &status).await;
    } else {
        kubernetes.patch(&path, &patch(kind, random)).await;
    }
}

fn new(kind: &str, name: &str, random: &mut Random) -> Value {
    let workload = |kind, random: &mut Random| {
        let mut object = object("apps/v1", kind, name);
        let labels = json!({"app": name});
        let containers = json!([{"name": "main", "image": "main"}]);
        let template = json!({"metadata": {"labels": labels}, "spec": {"containers": containers}});
        object["spec"] = json!({
            "replicas": random.below(5),
            "selector": {"matchLabels": labels},
            "template": template,
        });
        object
    };
    match kind {
        "nodes" => object("v1", "Node", name),
        "namespaces" => object("v1", "Namespace", name),
        "statefulsets" => workload("StatefulSet", random),
        "deployments" => workload("Deployment", random),
        _ => pod(name, random),
    }
}

/// A pod of a workload, or of none.
pub fn pod(name: &str, random: &mut Random) -> Value {
    let mut pod = object("v1", "Pod", name);
    pod["spec"] = json!({
        "containers": [{"name": "main", "image": "main"}],
        "hostNetwork": random.below(6) == 0,
    });
    if random.below(4) != 0 {
        pod["spec"]["nodeName"] = json!(format!("node-{}", random.below(NAMES)));
    }
    pod["metadata"]["labels"] = json!({"app": "web", "pod-template-hash": "5f7"});
    pod["metadata"]["annotations"] = json!({"berth.io/static-address": "never", "other.io/x": "y"});
    let owner = *random.pick(&[("ReplicaSet", "web-5f7"), ("StatefulSet", "db"), ("", "")]);
    if let (kind @ ("ReplicaSet" | "StatefulSet"), name) = owner {
        pod["metadata"]["ownerReferences"] = json!([{
            "apiVersion": "apps/v1", "kind": kind, "name": name, "uid": "1", "controller": true,
        }]);
    }
    pod
}

fn patch(kind: &str, random: &mut Random) -> Value {
    let number = random.below(1_000);
    match kind {
        "statefulsets" | "deployments" => json!({"spec": {"replicas": number % 7}}),
        "nodes" if random.below(2) == 0 => {
            let taint = "node.kubernetes.io/out-of-service";
            let taints = json!([{"key": taint, "value": "nodeshutdown", "effect": "NoExecute"}]);
            json!({"spec": {"taints": if random.below(2) == 0 { taints } else { Value::Null }}})
        }
        _ => json!({"metadata": {"labels": {"number": number.to_string()}}}),
    }
}

fn object(version: &str, kind: &str, name: &str) -> Value {
    json!({"apiVersion": version, "kind": kind, "metadata": {"name": name, "labels": {"made-by": "test"}}})
}
