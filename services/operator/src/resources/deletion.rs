//! Finds out why a custom resource is being deleted. Its address may be freed only if somebody
//! deleted the object itself, and not its namespace or CRD. The rule is the same for user-written
//! and generated objects.

use kube::ResourceExt;
use kube::core::{DynamicObject, ObjectMeta};

use super::api::Resources;
use crate::failure::Failure;

/// The reason why Kubernetes is deleting an object.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// Somebody deleted the object itself.
    Object,
    /// The object's namespace was deleted.
    Namespace,
    /// The object's CRD was deleted.
    Definition,
}

/// Returns the reason why `object` is being deleted.
///
/// Kubernetes marks a namespace or CRD as deleted before it deletes the objects in it. So reading
/// both from the API server is enough, and the operator need not have seen the deletion begin.
pub async fn find_cause(resources: &Resources, object: &DynamicObject) -> Result<Cause, Failure> {
    if !has_outlasted(resources.read_definition().await?.as_ref(), object) {
        return Ok(Cause::Definition);
    }
    if let Some(name) = object.namespace()
        && !has_outlasted(resources.read_namespace(&name).await?.as_ref(), object)
    {
        return Ok(Cause::Namespace);
    }
    Ok(Cause::Object)
}

/// Returns true if `container`, a namespace or CRD, existed before the deletion of `object` began
/// and is not being deleted itself.
///
/// If somebody forces the deletion of a namespace or CRD, its terminating objects stay in etcd.
/// They reappear when it is created again, and its creation time is then later than their deletion
/// time. Both times are in whole seconds. If they are equal, this returns false, so that no address
/// is freed by mistake.
fn has_outlasted(container: Option<&ObjectMeta>, object: &DynamicObject) -> bool {
    container.is_some_and(|container| {
        container.deletion_timestamp.is_none()
            && container.creation_timestamp < object.metadata.deletion_timestamp
    })
}

#[cfg(test)]
mod tests {
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
    use k8s_openapi::jiff::Timestamp;

    use super::{DynamicObject, ObjectMeta, has_outlasted};

    /// Promise: a deletion frees nothing if the namespace or CRD is gone, going, or was made again.
    /// An older container that stays is the control.
    #[test]
    fn only_an_older_living_container_outlasts_a_deletion() {
        let at = |second| Some(Time(Timestamp::from_second(second).expect("a time")));
        let metadata = |created, deletion_timestamp| ObjectMeta {
            creation_timestamp: at(created),
            deletion_timestamp,
            ..ObjectMeta::default()
        };
        let object = DynamicObject {
            types: None,
            metadata: metadata(10, at(20)),
            data: serde_json::Value::Null,
        };
        assert!(has_outlasted(Some(&metadata(5, None)), &object));
        // The container was made again, but the object was deleted only afterwards.
        assert!(has_outlasted(Some(&metadata(15, None)), &object));
        for container in [metadata(5, at(19)), metadata(20, None), metadata(25, None)] {
            assert!(!has_outlasted(Some(&container), &object));
        }
        assert!(!has_outlasted(None, &object));
    }
}
