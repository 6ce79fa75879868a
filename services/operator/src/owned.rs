//! Marks the objects that the operator creates, so that an uninstall can tell them from other
//! people's objects with the same names.

use berth_conventions::installation::OWNED_LABEL;
use kube::{Resource, ResourceExt};

/// Adds the label to an object that is about to be created. Never call this for an object that
/// exists already, because the user may have supplied it.
pub fn mark(object: &mut impl Resource) {
    let labels = object.labels_mut();
    labels.insert(OWNED_LABEL.to_owned(), "true".to_owned());
}

pub fn is_marked(object: &impl Resource) -> bool {
    object
        .labels()
        .get(OWNED_LABEL)
        .is_some_and(|value| value == "true")
}
