//! Helpers for reading Kubernetes objects as untyped JSON. They stay untyped because parts of them
//! are copied into new objects. A missing field is treated as empty.

use std::net::IpAddr;

use serde_json::Value;

use super::states::PodPhase;
use crate::variant;

pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

pub fn address(value: &Value) -> Option<IpAddr> {
    text(value).parse().ok()
}

pub fn name(object: &Value) -> &str {
    text(&object["metadata"]["name"])
}

pub fn pod_phase(pod: &Value) -> Option<PodPhase> {
    variant(text(&pod["status"]["phase"]))
}
