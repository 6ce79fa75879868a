//! Reads the fields of a pod that several commands need.

use k8s_openapi::api::core::v1::{ContainerStatus, Pod, PodCondition};

use berthctl_common::kubernetes::states::{ConditionStatus, ConditionType};
use berthctl_common::variant;

/// kubectl's selector for the servers' pods, their StatefulSet and their PersistentVolumeClaims.
pub const SERVERS: &str =
    "--selector=app.kubernetes.io/name=berth,app.kubernetes.io/component=server";

pub fn name(pod: &Pod) -> &str {
    pod.metadata.name.as_deref().unwrap_or_default()
}

pub fn namespace(pod: &Pod) -> &str {
    pod.metadata.namespace.as_deref().unwrap_or_default()
}

fn condition(pod: &Pod, kind: ConditionType) -> Option<&PodCondition> {
    let conditions = pod.status.as_ref()?.conditions.as_ref()?;
    conditions
        .iter()
        .find(|condition| variant(&condition.type_) == Some(kind))
}

pub fn is_ready(pod: &Pod) -> bool {
    condition(pod, ConditionType::Ready)
        .is_some_and(|ready| variant(&ready.status) == Some(ConditionStatus::True))
}

pub fn is_unschedulable(pod: &Pod) -> bool {
    condition(pod, ConditionType::PodScheduled)
        .is_some_and(|scheduled| variant(&scheduled.status) == Some(ConditionStatus::False))
}

/// Returns the status of the container that runs `berthd`. A webhook may have added others.
pub fn berthd_status(pod: &Pod) -> Option<&ContainerStatus> {
    let statuses = pod.status.as_ref()?.container_statuses.as_ref()?;
    statuses.iter().find(|status| status.name == "berthd")
}

/// Returns Kubernetes' explanation of why a server's pod or a helper pod is not running.
pub fn obstacle(pod: &Pod) -> String {
    let waiting = berthd_status(pod).and_then(|status| status.state.as_ref()?.waiting.as_ref());
    let messages = [
        condition(pod, ConditionType::PodScheduled)
            .and_then(|scheduled| scheduled.message.as_deref()),
        pod.status
            .as_ref()
            .and_then(|status| status.message.as_deref()),
        waiting.and_then(|waiting| waiting.message.as_deref()),
        waiting.and_then(|waiting| waiting.reason.as_deref()),
    ];
    let message = messages.into_iter().flatten().find(|text| !text.is_empty());
    message.unwrap_or("check the pod's log and events").into()
}
