//! Inspects Node objects, mainly to decide whether a server pod can run on them.

use std::sync::Arc;

use berth_operator_planner::{self as planner, Obstacle};
use k8s_openapi::api::core::v1::{
    Node, NodeCondition, NodeSelectorRequirement, NodeSelectorTerm, NodeStatus, PodSpec, Taint,
    Toleration,
};
use kube::api::ListParams;
use kube::{Api, ResourceExt};

use crate::failure::{Failure, with_timeout};
use crate::terms::{Comparison, ConditionStatus, TaintEffect, readiness};

/// The Node label by which a volume's node affinity pins it to one node.
pub const HOSTNAME: &str = "kubernetes.io/hostname";
/// The taints that autoscalers set, instead of cordoning, on a node that they are about to remove.
const REMOVAL_TAINTS: [&str; 3] = [
    "ToBeDeletedByClusterAutoscaler",
    "karpenter.sh/disrupted",
    "karpenter.sh/disruption",
];
/// The taints that Kubernetes itself adds to a cordoned or unreachable node, and later removes.
const IMPLIED_TAINTS: [&str; 2] = [
    "node.kubernetes.io/unschedulable",
    "node.kubernetes.io/unreachable",
];
/// The number of Nodes to request per page. The number is small to save memory. A whole page is
/// held in memory before unused fields are dropped, and each Node lists all its container images.
pub const PAGE_SIZE: u32 = 200;

/// Removes the Node's fields that are not needed for managing the servers.
pub fn trim(node: &mut Node) {
    let ready = NodeCondition {
        type_: "Ready".to_owned(),
        status: format!("{:?}", readiness(node).unwrap_or(ConditionStatus::Unknown)),
        ..NodeCondition::default()
    };
    let status = node.status.take().unwrap_or_default();
    node.status = Some(NodeStatus {
        conditions: Some(vec![ready]),
        addresses: status.addresses,
        ..NodeStatus::default()
    });
    node.metadata.annotations = None;
    node.metadata.managed_fields = None;
}

/// Lists all Nodes directly from the API server, bypassing the cache.
pub async fn list(api: &Api<Node>) -> Result<Vec<Arc<Node>>, Failure> {
    let mut parameters = ListParams::default().limit(PAGE_SIZE);
    let mut nodes = Vec::new();
    loop {
        let mut page = with_timeout(api.list(&parameters)).await?;
        page.items.iter_mut().for_each(trim);
        nodes.extend(page.items.into_iter().map(Arc::new));
        parameters.continue_token = page.metadata.continue_.filter(|rest| !rest.is_empty());
        if parameters.continue_token.is_none() {
            return Ok(nodes);
        }
    }
}

/// Returns true if the node's kubelet has stopped reporting, so that its `Ready` condition is
/// `Unknown`. A node that reports `False` does not count, because it may just be waiting for Berth.
pub fn is_unreachable(node: &Node) -> bool {
    matches!(readiness(node), None | Some(ConditionStatus::Unknown))
}

/// Describes the node for the planner. `pod` is the template of the servers' pods.
pub fn describe(node: &Node, pod: &PodSpec) -> planner::Node {
    let is_cordoned = node.spec.as_ref().and_then(|spec| spec.unschedulable) == Some(true);
    let mut obstacles = Vec::from_iter(is_unreachable(node).then_some(Obstacle::Silent));
    obstacles.extend(is_cordoned.then_some(Obstacle::Cordoned));
    if node.metadata.deletion_timestamp.is_some() {
        obstacles.push(Obstacle::Condition("its deletion".to_owned()));
    }
    for taint in taints(node) {
        let mut tolerations = pod.tolerations.iter().flatten();
        let is_tolerated = TaintEffect::PreferNoSchedule == taint.effect.as_str().into()
            || tolerations.any(|toleration| tolerates(toleration, taint));
        if !is_tolerated && !IMPLIED_TAINTS.contains(&taint.key.as_str())
            || REMOVAL_TAINTS.contains(&taint.key.as_str())
        {
            // If Kubernetes itself manages the taint, report it as `Obstacle::Condition`. Advising
            // the user to remove such a taint would not help, because Kubernetes would add it
            // again.
            obstacles.push(match taint.key.strip_prefix("node.kubernetes.io/") {
                Some(condition) if condition != "out-of-service" => {
                    Obstacle::Condition(condition.to_owned())
                }
                _ => Obstacle::Tainted(taint.key.clone()),
            });
        }
    }
    if !is_selected(node, pod) {
        obstacles.push(Obstacle::Unselected {
            labels: missing_labels(node, pod),
        });
    }
    planner::Node {
        obstacles,
        is_ready: readiness(node) == Some(ConditionStatus::True),
        addresses: addresses(node),
        ..planner::Node::default()
    }
}

/// Returns the labels that must be added to the node so that it matches the pod's node selector.
/// Each label has the form `KEY=VALUE`.
///
/// Returns an empty list if adding labels is not enough. Changing an existing label is never
/// suggested, because other programs may rely on its value.
fn missing_labels(node: &Node, pod: &PodSpec) -> Vec<String> {
    let mut labelled = node.clone();
    let mut missing = Vec::new();
    for (key, value) in pod.node_selector.iter().flatten() {
        if !node.labels().contains_key(key) {
            labelled.labels_mut().insert(key.clone(), value.clone());
            missing.push(format!("{key}={value}"));
        }
    }
    missing.retain(|_| is_selected(&labelled, pod));
    missing
}

/// Returns true if the node matches the pod's node selector and required node affinity.
pub fn is_selected(node: &Node, pod: &PodSpec) -> bool {
    let labels = node.labels();
    let matches = |term: &NodeSelectorTerm| {
        let by_label = term
            .match_expressions
            .iter()
            .flatten()
            .map(|requirement| is_satisfied(requirement, labels.get(&requirement.key)));
        let by_name = term
            .match_fields
            .iter()
            .flatten()
            .map(|requirement| is_satisfied(requirement, node.metadata.name.as_ref()));
        // All requirements must be satisfied. `min` is used instead of `all` because it returns
        // `None` for an empty term, which must match no node.
        by_label.chain(by_name).min() == Some(true)
    };
    let affinity = pod
        .affinity
        .as_ref()
        .and_then(|all| all.node_affinity.as_ref());
    let required = affinity.and_then(|own| {
        own.required_during_scheduling_ignored_during_execution
            .as_ref()
    });
    pod.node_selector
        .iter()
        .flatten()
        .all(|(key, value)| labels.get(key) == Some(value))
        && required.is_none_or(|selector| selector.node_selector_terms.iter().any(matches))
}

fn is_satisfied(requirement: &NodeSelectorRequirement, found: Option<&String>) -> bool {
    let values = requirement.values.as_deref().unwrap_or_default();
    let number = |text: Option<&String>| text?.parse::<i64>().ok();
    let numbers = number(found).zip(number(values.first()));
    match requirement.operator.as_str().into() {
        Comparison::In => found.is_some_and(|found| values.contains(found)),
        Comparison::NotIn => found.is_none_or(|found| !values.contains(found)),
        Comparison::DoesNotExist => found.is_none(),
        Comparison::Gt => numbers.is_some_and(|(found, limit)| found > limit),
        Comparison::Lt => numbers.is_some_and(|(found, limit)| found < limit),
        Comparison::Exists | Comparison::Other => found.is_some(),
    }
}

fn taints(node: &Node) -> impl Iterator<Item = &Taint> {
    node.spec.iter().flat_map(|spec| &spec.taints).flatten()
}

fn tolerates(toleration: &Toleration, taint: &Taint) -> bool {
    toleration.key.as_ref().is_none_or(|key| *key == taint.key)
        && toleration
            .effect
            .as_ref()
            .is_none_or(|effect| *effect == taint.effect)
        && (toleration.operator.as_deref().map(Comparison::from) == Some(Comparison::Exists)
            || toleration.value == taint.value)
}

pub fn hostname(node: &Node) -> &str {
    node.labels().get(HOSTNAME).map_or("", String::as_str)
}

/// Returns the node's internal addresses, or its external ones if it has none. The kubelet uses the
/// same order of preference.
pub fn addresses(node: &Node) -> Vec<String> {
    let of_type = |wanted: &str| -> Vec<String> {
        let all = node
            .status
            .iter()
            .flat_map(|status| &status.addresses)
            .flatten();
        all.filter(|entry| entry.type_ == wanted)
            .map(|entry| entry.address.clone())
            .collect()
    };
    let internal = of_type("InternalIP");
    if internal.is_empty() {
        of_type("ExternalIP")
    } else {
        internal
    }
}

#[cfg(test)]
mod tests;
