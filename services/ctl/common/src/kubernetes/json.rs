//! Helpers for reading Kubernetes objects as untyped JSON. They stay untyped because parts of them
//! are copied into new objects. A missing field is treated as empty.

use std::net::IpAddr;

use serde_json::Value;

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

/// Returns the status of the object's condition `kind`: "True", "False" or "Unknown". Returns an
/// empty string if there is no such condition.
pub fn condition<'a>(object: &'a Value, kind: &str) -> &'a str {
    let found = items(&object["status"]["conditions"]).find(|condition| condition["type"] == kind);
    found.map_or("", |condition| text(&condition["status"]))
}
