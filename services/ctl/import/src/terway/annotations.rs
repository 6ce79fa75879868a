//! Finds the pod annotations that Terway honours but Berth does not, and explains what to configure
//! instead. This module does no I/O.

use berth_conventions::annotations::{
    BANDWIDTH, TERWAY_BANDWIDTH, TERWAY_NETWORKS, TERWAY_REQUEST, TERWAY_RESERVATION,
};
use serde_json::Value;

use super::context::texts;
use super::survey::{Survey, annotation, path};
use berthctl_common::kubernetes::json::items;

/// The annotation that names the PodNetworking which matched the pod. Terway's webhook writes it
/// together with the `pod-networks` annotation.
const MATCHED_RULE: &str = "k8s.aliyun.com/pod-networking";

fn sentence(pod: &Value, key: &str, effect: &str) -> String {
    format!("pod {}: the annotation {key} {effect}", path(pod))
}

/// Returns a message if the pod has a Terway annotation that affects its address, and that Berth
/// would not honour.
pub fn not_honoured(pod: &Value) -> Option<String> {
    let has = |key| !annotation(pod, key).is_empty();
    if has(TERWAY_REQUEST) {
        Some(sentence(
            pod,
            TERWAY_REQUEST,
            "is not honoured; give the PodNetworking a selector that matches the pod",
        ))
    } else if has(TERWAY_NETWORKS) && !has(MATCHED_RULE) {
        let effect = format!(
            "does not choose vSwitches or security groups in Berth; select the pod with a PodNetworking{}",
            fields(pod)
        );
        Some(sentence(pod, TERWAY_NETWORKS, &effect))
    } else {
        has(TERWAY_RESERVATION).then(|| {
            sentence(
                pod,
                TERWAY_RESERVATION,
                "needs the Helm value network.peerAnnotations=true",
            )
        })
    }
}

/// Formats the vSwitches and security groups from the pod's `pod-networks` annotation for a
/// message, such as " (vSwitchOptions: vsw-a) (securityGroupIDs: sg-a, sg-b)".
fn fields(pod: &Value) -> String {
    let networks: Value =
        serde_json::from_str(annotation(pod, TERWAY_NETWORKS)).unwrap_or_default();
    let main = items(&networks["podNetworks"]).find(|network| {
        network["interface"]
            .as_str()
            .is_none_or(|name| name == "eth0")
    });
    let field = |key| {
        let ids = texts(&main?[key]).join(", ");
        (!ids.is_empty()).then(|| format!(" ({key}: {ids})"))
    };
    ["vSwitchOptions", "securityGroupIDs"]
        .into_iter()
        .filter_map(field)
        .collect()
}

/// Returns a message if the pod has a bandwidth annotation that would have no effect with Berth.
pub fn bandwidth(survey: &Survey, pod: &Value, has_own_eni: bool) -> Option<String> {
    let has = |key: &&str| !annotation(pod, key).is_empty();
    let deprecated = TERWAY_BANDWIDTH.into_iter().find(has);
    let key = deprecated.or_else(|| BANDWIDTH.into_iter().find(has))?;
    if has_own_eni {
        let effect = "has no effect on a pod with its own ENI, and the CNI plugin bandwidth would keep the pod from starting; remove the \
            annotation, or run the pod on a shared ENI without acceleration";
        return Some(sentence(pod, key, effect));
    }
    let mut steps = Vec::new();
    if deprecated.is_some() {
        steps.push("use kubernetes.io/ingress-bandwidth and egress-bandwidth, in bits per second, such as 10M");
    }
    if !survey.shapes_bandwidth {
        steps.push("install the CNI plugin bandwidth on every node, and add {type: bandwidth, capabilities: {bandwidth: true}} to the Helm value network.chained");
    }
    (!steps.is_empty()).then(|| {
        sentence(
            pod,
            key,
            &format!("would have no effect; {}", steps.join("; ")),
        )
    })
}
