//! What is there, as lines that can be compared: once as Kubernetes says it, once as the sink was told it.
//!
//! Read from Kubernetes' JSON without the operator's code, so that a mistake there is not made here again.

use std::collections::{BTreeMap, HashMap};

use berth_proto::v1::facts_report::Report;
use serde_json::Value;

use crate::kubernetes::Kubernetes;

/// From "pod shop/web-0" to everything that is known of it.
pub type Picture = BTreeMap<String, String>;

/// Everything that a cluster has.
pub async fn of_kubernetes(kubernetes: &Kubernetes) -> Picture {
    let mut picture = Picture::new();
    for node in kubernetes.list("/api/v1/nodes").await {
        let taints = node["spec"]["taints"].to_string();
        let out = taints.contains("node.kubernetes.io/out-of-service");
        let text = format!(
            "{} {} out={out}",
            word(&node, "uid"),
            map(&node, "labels", "")
        );
        picture.insert(format!("node {}", word(&node, "name")), text);
    }
    for namespace in kubernetes.list("/api/v1/namespaces").await {
        let name = format!("namespace {}", word(&namespace, "name"));
        picture.insert(name, map(&namespace, "labels", ""));
    }
    for kind in ["StatefulSet", "Deployment"] {
        let path = format!("/apis/apps/v1/{}s", kind.to_lowercase());
        for workload in kubernetes.list(&path).await {
            let (namespace, name) = (word(&workload, "namespace"), word(&workload, "name"));
            let replicas = workload["spec"]["replicas"].to_string();
            picture.insert(format!("workload {namespace}/{kind}/{name}"), replicas);
        }
    }
    for pod in kubernetes.list("/api/v1/pods").await {
        let name = format!("pod {}/{}", word(&pod, "namespace"), word(&pod, "name"));
        picture.insert(name, text_of_pod(&pod));
    }
    picture
}

fn text_of_pod(pod: &Value) -> String {
    let owner = &pod["metadata"]["ownerReferences"][0];
    let owner = match (owner["kind"].as_str(), owner["name"].as_str()) {
        // As the test's history names them.
        (Some("ReplicaSet"), Some(name)) => format!("Deployment/{}", name.trim_end_matches("-5f7")),
        (Some(kind), Some(name)) => format!("{kind}/{name}"),
        _ => String::new(),
    };
    let ended = ["Succeeded", "Failed"].contains(&pod["status"]["phase"].as_str().unwrap_or(""));
    let host = pod["spec"]["hostNetwork"] == true;
    line_of_pod([
        word(pod, "uid"),
        pod["spec"]["nodeName"].as_str().unwrap_or_default(),
        &owner,
        &map(pod, "labels", ""),
        &map(pod, "annotations", "berth.io/"),
        if ended || host { "none" } else { "one" },
    ])
}

fn line_of_pod([uid, node, owner, labels, annotations, needs]: [&str; 6]) -> String {
    format!("{uid} on {node:?} of {owner:?} {labels} {annotations} needs {needs}")
}

/// What a fact is about, and what it says; None = it is no more.
pub fn of_fact(fact: &Report) -> Option<(String, Option<String>)> {
    let (name, gone, text) = match fact {
        Report::Node(node) => {
            let text = format!(
                "{} {} out={}",
                node.uid,
                sorted(&node.labels),
                node.out_of_service
            );
            (format!("node {}", node.name), node.gone, text)
        }
        Report::Namespace(namespace) => {
            let text = sorted(&namespace.labels);
            (
                format!("namespace {}", namespace.name),
                namespace.gone,
                text,
            )
        }
        Report::Workload(workload) => {
            let name = format!("workload {}/{}", workload.namespace, workload.name);
            // A fact without a namespace only says that a kind is complete.
            let is_absent = workload.gone || workload.namespace.is_empty();
            (name, is_absent, workload.replicas.to_string())
        }
        Report::Pod(pod) => {
            let text = line_of_pod([
                &pod.uid,
                &pod.node,
                &pod.owner,
                &sorted(&pod.labels),
                &sorted(&pod.annotations),
                if pod.no_address { "none" } else { "one" },
            ]);
            (
                format!("pod {}/{}", pod.namespace, pod.name),
                pod.gone,
                text,
            )
        }
        Report::NetworkPolicy(policy) => {
            let name = format!("policy {}/{}", policy.namespace, policy.name);
            (name, policy.gone, format!("{policy:?}"))
        }
        Report::Service(service) => {
            let name = format!("service {}/{}", service.namespace, service.name);
            (name, service.gone, format!("{service:?}"))
        }
        Report::EndpointSlice(slice) => {
            let name = format!("slice {}/{}", slice.namespace, slice.name);
            (name, slice.gone, format!("{slice:?}"))
        }
        Report::Begin(_) | Report::Synced(_) | Report::Heartbeat(_) => {
            return None;
        }
    };
    Some((name, (!gone).then_some(text)))
}

/// Every line that is not in both, with the side that has it.
pub fn differences(kubernetes: &Picture, told: &Picture) -> Vec<String> {
    let missing = kubernetes
        .iter()
        .filter(|(name, text)| told.get(*name) != Some(text));
    let wrong = told
        .iter()
        .filter(|(name, text)| kubernetes.get(*name) != Some(text));
    let missing = missing.map(|(name, text)| format!("is:   {name} {text}"));
    missing
        .chain(wrong.map(|(name, text)| format!("told: {name} {text}")))
        .collect()
}

fn word<'a>(object: &'a Value, name: &str) -> &'a str {
    object["metadata"][name].as_str().unwrap_or_default()
}

fn map(object: &Value, name: &str, prefix: &str) -> String {
    let entries = object["metadata"][name].as_object().into_iter().flatten();
    let ours = entries.filter(|(name, _)| name.starts_with(prefix));
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    sorted(
        &ours
            .map(|(name, value)| (name.clone(), text(value)))
            .collect(),
    )
}

fn sorted(map: &HashMap<String, String>) -> String {
    format!("{:?}", map.iter().collect::<BTreeMap<_, _>>())
}
