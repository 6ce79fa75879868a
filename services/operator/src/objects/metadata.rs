//! What every object has.

use std::collections::HashMap;

use serde::Deserialize;

/// The part of `metadata` that is of use here.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Metadata {
    /// Unique in its namespace.
    pub name: String,
    /// Empty for nodes and namespaces.
    pub namespace: String,
    /// Another object of the same name has another one.
    pub uid: String,
    /// The API server's own count; only handed back to it.
    pub resource_version: String,
    pub labels: HashMap<String, String>,
    /// All of them; see [`Metadata::annotations_of_berth`].
    pub annotations: HashMap<String, String>,
    pub creation_timestamp: Option<String>,
    /// Set while it is being deleted.
    pub deletion_timestamp: Option<String>,
    /// Who made it, among others.
    pub owner_references: Vec<Owner>,
}

/// One who answers for an object.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Owner {
    /// "apps/v1"
    pub api_version: String,
    /// "StatefulSet"
    pub kind: String,
    /// "web"
    pub name: String,
    /// True for the one that makes and deletes it.
    pub controller: bool,
}

/// What an object is called among its kind.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Name {
    /// Empty for nodes and namespaces.
    pub namespace: String,
    /// Unique in it.
    pub name: String,
}

// === impl Metadata ===

impl Metadata {
    /// Its name among its kind.
    pub fn key(&self) -> Name {
        Name {
            namespace: self.namespace.clone(),
            name: self.name.clone(),
        }
    }

    /// Those that the servers read.
    pub fn annotations_of_berth(&mut self) -> HashMap<String, String> {
        let mut annotations = std::mem::take(&mut self.annotations);
        annotations.retain(|name, _| berth_conventions::annotations::is_read(name));
        annotations
    }

    /// The one owner that makes and deletes it.
    pub fn controller(&self) -> Option<&Owner> {
        self.owner_references.iter().find(|owner| owner.controller)
    }
}
