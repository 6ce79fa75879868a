//! Finds out why a custom resource is being deleted. If somebody deleted the object itself, the
//! operator is allowed to free its address. If the object is being deleted along with its namespace
//! or CRD, the address must be kept. This rule applies to both user-written and generated objects.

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
/// Kubernetes marks a namespace or CRD as deleted before deleting the objects that belong to it. So
/// it is enough to fetch the namespace and the CRD now. This works even if the operator did not see
/// the deletion begin.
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

/// Returns true if `container` (a namespace or CRD) is not being deleted, and was created before
/// the deletion of `object` began.
///
/// The creation time matters after a forced deletion of the container, which leaves terminating
/// objects in etcd. Those objects reappear when the container is created again. The container's
/// creation time is then later than the objects' deletion time.
///
/// Both times are in whole seconds. If they are equal, this returns false, so that no address is
/// freed by mistake.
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
