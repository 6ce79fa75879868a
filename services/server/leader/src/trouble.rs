//! A finding, as events and `berthctl check` show it.

use berth_domain::id::ClusterName;

/// A problem of one Kubernetes object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trouble {
    /// None = of a node.
    pub cluster: Option<ClusterName>,
    /// "Pod", "Node", "StatefulSet".
    pub kind: String,
    /// Empty for a node.
    pub namespace: String,
    /// The name of the object that gets the event.
    pub name: String,
    /// In one word.
    pub reason: String,
    /// The cause, and what to do.
    pub message: String,
}

/// Of an object that has no namespace.
pub(crate) fn trouble(kind: &str, name: impl ToString, reason: &str, message: String) -> Trouble {
    Trouble {
        cluster: None,
        kind: kind.into(),
        namespace: String::new(),
        name: name.to_string(),
        reason: reason.into(),
        message,
    }
}
