//! Defines the metadata that all Kubernetes objects share.

use std::collections::HashMap;

use k8s_openapi::jiff::Timestamp;
use serde::Deserialize;

/// The fields of a Kubernetes object's `metadata` that the operator uses.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Metadata {
    /// The object's name, which is unique among objects of its kind in its namespace.
    pub name: String,
    /// The object's namespace. Empty for cluster-scoped objects such as nodes.
    pub namespace: String,
    /// The object's unique id, which distinguishes it from earlier or later objects with the same
    /// name.
    pub uid: String,
    /// The object's resource version. It is opaque, and is only passed back to the API server to
    /// resume a watch.
    pub resource_version: String,
    pub labels: HashMap<String, String>,
    /// All of the object's annotations. [`Metadata::take_berth_annotations`] selects those that the
    /// servers read.
    pub annotations: HashMap<String, String>,
    pub creation_timestamp: Option<String>,
    /// The deletion timestamp, which is set while the object is being deleted.
    pub deletion_timestamp: Option<String>,
    /// The object's owners, including the controller that created it.
    pub owner_references: Vec<Owner>,
}

/// An entry of a Kubernetes object's `ownerReferences`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Owner {
    /// The owner's API version, such as "apps/v1".
    pub api_version: String,
    /// The owner's kind, such as "StatefulSet".
    pub kind: String,
    /// The owner's name, such as "web".
    pub name: String,
    /// True if this owner is the controller, which creates and deletes the object.
    pub controller: bool,
}

/// The namespace and name that identify an object among those of its kind.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Name {
    /// The object's namespace. Empty for cluster-scoped objects such as nodes.
    pub namespace: String,
    /// The object's name within its namespace.
    pub name: String,
}

/// Converts a Kubernetes timestamp to milliseconds since 1970.
pub fn wall_ms(timestamp: Option<&str>) -> Option<u64> {
    let time: Timestamp = timestamp?.parse().ok()?;
    time.as_millisecond().try_into().ok()
}

// === impl Metadata ===

impl Metadata {
    /// Returns the namespace and name that identify the object among those of its kind.
    pub fn key(&self) -> Name {
        Name {
            namespace: self.namespace.clone(),
            name: self.name.clone(),
        }
    }

    /// Takes the annotations out of the metadata, and returns only those that Berth's servers read.
    pub fn take_berth_annotations(&mut self) -> HashMap<String, String> {
        let mut annotations = std::mem::take(&mut self.annotations);
        annotations.retain(|name, _| berth_conventions::annotations::is_read(name));
        annotations
    }

    /// Returns the owner that is marked as the object's controller, if there is one.
    pub fn controller(&self) -> Option<&Owner> {
        self.owner_references.iter().find(|owner| owner.controller)
    }
}
