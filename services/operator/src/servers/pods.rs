//! Translates between a server's Pod object and what the planner knows of it.

use berth_operator_planner::{self as planner, Eviction, Marks};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use serde_json::{Value, json};

use super::node_of;
use crate::terms::{ConditionStatus, ConditionType};

/// An annotation that the operator sets on the servers' pods, to tell each server how to start. It
/// is `new` on the pod that creates the cluster, and afterwards `existing` on all pods. During a
/// rebuild, the pod of the rebuilding server gets the instructions for the rebuild instead.
const START: &str = "berth.io/initial-cluster-state";
/// A label that the operator sets on the servers' pods while raft has fewer than three voters. The
/// value `true` exempts the pod from the disruption budgets. The value `holds-vote` blocks the
/// pod's eviction until another server has replaced this one as a voter.
const NO_REDUNDANCY: &str = "berth.io/no-redundancy";
/// The annotations that stop autoscalers from removing a pod's node. Unlike a disruption budget,
/// they still let an administrator drain the node.
const AUTOSCALER_ANNOTATIONS: [(&str, &str); 2] = [
    ("karpenter.sh/do-not-disrupt", "true"),
    ("cluster-autoscaler.kubernetes.io/safe-to-evict", "false"),
];
/// If a waiting container's reason contains one of these substrings, the container has failed.
/// Examples are `ErrImagePull` and `CrashLoopBackOff`. A container that is merely slow to start
/// never has such a reason.
const FAILURES: [&str; 3] = ["Err", "BackOff", "Invalid"];

pub fn is_ready(pod: &Pod) -> bool {
    let conditions = pod.status.iter().flat_map(|status| &status.conditions);
    conditions.flatten().any(|condition| {
        ConditionType::Ready == condition.type_.as_str().into()
            && ConditionStatus::True == condition.status.as_str().into()
    })
}

/// Describes the pod for the planner.
///
/// A pod is "pinned" if it has the two annotations that stop autoscalers from removing its node. If
/// the pod template sets both annotations, the operator cannot change them. In that case this
/// function sets `is_pinned` to `should_be_pinned`, so that the planner asks for no patch.
pub fn describe(pod: &Pod, set: &StatefulSet, should_be_pinned: bool) -> planner::Pod {
    // Ignore the StatefulSet's status until it has caught up with the spec. Before that, the status
    // still names the old revision.
    let status = set.status.as_ref();
    let status = status.filter(|own| own.observed_generation == set.metadata.generation);
    let wanted = status.and_then(|own| own.update_revision.as_ref());
    let revisions = pod.labels().get("controller-revision-hash").zip(wanted);
    let failure = failure(pod);
    let pin = own_annotations(set).next();
    planner::Pod {
        uid: pod.uid().unwrap_or_default(),
        node: node_of(pod).map(str::to_owned),
        is_deleting: pod.metadata.deletion_timestamp.is_some(),
        is_ready: is_ready(pod),
        has_failed: failure
            .as_ref()
            .is_some_and(|own| FAILURES.iter().any(|word| own.contains(word))),
        failure,
        is_outdated: revisions.is_some_and(|(own, wanted)| own != wanted),
        marks: Marks {
            start: pod.annotations().get(START).cloned(),
            eviction: match pod.labels().get(NO_REDUNDANCY).map(String::as_str) {
                None => Eviction::OneAtATime,
                Some("holds-vote") => Eviction::Held,
                Some(_) => Eviction::Free,
            },
            is_pinned: pin.map_or(should_be_pinned, |(key, _)| {
                pod.annotations().contains_key(key)
            }),
        },
        ..planner::Pod::default()
    }
}

/// Returns Kubernetes' explanation of why the pod's container is not running.
fn failure(pod: &Pod) -> Option<String> {
    let status = pod.status.clone().unwrap_or_default();
    let container = status.container_statuses.into_iter().flatten().next();
    let state = container.and_then(|own| own.state).unwrap_or_default();
    let mut conditions = status.conditions.into_iter().flatten();
    let unscheduled =
        conditions.find(|condition| ConditionType::PodScheduled == condition.type_.as_str().into());
    let reason = (state.waiting.and_then(|own| own.reason))
        .or(state.terminated.and_then(|own| own.reason))
        .or(unscheduled.and_then(|own| own.reason))
        .or(status.reason);
    state
        .running
        .is_none()
        .then(|| reason.unwrap_or_else(|| "Pending".to_owned()))
}

/// Returns the `AUTOSCALER_ANNOTATIONS` that the operator manages. It leaves out any that the user
/// has set in the pod template.
fn own_annotations(set: &StatefulSet) -> impl Iterator<Item = (&'static str, &'static str)> {
    let template = set
        .spec
        .as_ref()
        .and_then(|own| own.template.metadata.as_ref());
    let declared = template.and_then(|own| own.annotations.as_ref());
    let all = AUTOSCALER_ANNOTATIONS.into_iter();
    all.filter(move |(key, _)| declared.is_none_or(|own| !own.contains_key(*key)))
}

/// Returns the merge patch that sets the labels and annotations in `marks` on the pod. The patch
/// includes the pod's uid, so that it cannot apply to a newer pod with the same name, which may
/// have a different PVC.
pub fn patch(pod: &Pod, set: &StatefulSet, marks: &Marks) -> Value {
    let mut annotations = json!({START: marks.start});
    for (key, value) in own_annotations(set) {
        annotations[key] = json!(marks.is_pinned.then_some(value));
    }
    let label = match marks.eviction {
        Eviction::OneAtATime => None,
        Eviction::Free => Some("true"),
        Eviction::Held => Some("holds-vote"),
    };
    json!({"metadata": {"uid": pod.uid(), "annotations": annotations, "labels": {NO_REDUNDANCY: label}}})
}
