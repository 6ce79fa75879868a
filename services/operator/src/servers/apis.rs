//! Provides Kubernetes API clients and helpers for the objects in the servers' namespace.

use std::fmt::Debug;
use std::path::PathBuf;

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{
    ConfigMap, Node, ObjectReference, PersistentVolume, PersistentVolumeClaim, Pod,
};
use kube::api::{DeleteParams, ListParams, PostParams, Preconditions};
use kube::{Api, Resource, ResourceExt};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::arguments::Arguments;
use crate::events::{warn_once, warning};
use crate::failure::{CONFLICT, Failure, NOT_FOUND, with_timeout};

/// The Kubernetes API clients that the tasks for managing the servers share.
pub struct Apis {
    pub kubernetes: kube::Client,
    pub namespace: String,
    /// The name of this Kubernetes cluster in Berth.
    pub cluster: String,
    /// True if the operator manages the servers, and so keeps a copy of the claims and settings.
    pub keeps_copy: bool,
    /// True if the operator applies and generates Berth's custom resources.
    pub has_objects: bool,
    /// The label selector for the servers' StatefulSet and pods.
    pub selector: ListParams,
    pub pods: Api<Pod>,
    pub claims: Api<PersistentVolumeClaim>,
    pub volumes: Api<PersistentVolume>,
    /// The folder on the nodes in which the operator creates the servers' volumes. `None` if
    /// another StorageClass provides the volumes.
    pub volumes_folder: Option<PathBuf>,
    pub nodes: Api<Node>,
    pub maps: Api<ConfigMap>,
}

impl Apis {
    pub fn new(arguments: &Arguments, kubernetes: &kube::Client) -> Self {
        let namespace = &arguments.lease.lease_namespace;
        Self {
            kubernetes: kubernetes.clone(),
            namespace: namespace.clone(),
            cluster: arguments.cluster.clone(),
            keeps_copy: arguments.chart.servers.is_some(),
            has_objects: arguments.objects.enabled || arguments.chart.subnets.is_some(),
            selector: ListParams::default()
                .labels(arguments.chart.servers.as_deref().unwrap_or_default()),
            pods: Api::namespaced(kubernetes.clone(), namespace),
            claims: Api::namespaced(kubernetes.clone(), namespace),
            volumes: Api::all(kubernetes.clone()),
            volumes_folder: arguments.chart.volumes.clone(),
            nodes: Api::all(kubernetes.clone()),
            maps: Api::namespaced(kubernetes.clone(), namespace),
        }
    }

    pub fn namespaced<K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>>(
        &self,
    ) -> Api<K> {
        Api::namespaced(self.kubernetes.clone(), &self.namespace)
    }

    pub async fn stateful_set(&self) -> Result<Option<StatefulSet>, Failure> {
        Ok(with_timeout(self.namespaced().list(&self.selector))
            .await?
            .items
            .pop())
    }

    /// Fetches the named ConfigMap, or returns an empty one.
    pub async fn map(&self, name: &str) -> Result<ConfigMap, Failure> {
        let found = with_timeout(self.maps.get_opt(name)).await?;
        Ok(found.unwrap_or_default())
    }

    /// Logs a message about the servers, and records it as a warning event on the given object.
    pub async fn report(&self, regarding: ObjectReference, reason: &str, note: &str) {
        warn_once(&self.kubernetes, warning(regarding, "Move", reason, note)).await;
    }
}

/// Returns the value of a ConfigMap's key, or an empty string if the key is missing.
pub fn value<'a>(map: &'a ConfigMap, key: &str) -> &'a str {
    map.data
        .as_ref()
        .and_then(|data| data.get(key))
        .map_or("", String::as_str)
}

/// Creates the object if it has no name yet, and otherwise replaces it. Fails if another client has
/// written it since it was read, so two operators never both succeed.
pub async fn save<K>(api: &Api<K>, name: &str, mut object: K) -> Result<K, Failure>
where
    K: Resource + Clone + Debug + DeserializeOwned + Serialize,
{
    let parameters = PostParams::default();
    match object.meta_mut().name.replace(name.to_owned()) {
        Some(_) => with_timeout(api.replace(name, &parameters, &object)).await,
        None => {
            crate::owned::mark(&mut object);
            with_timeout(api.create(&parameters, &object)).await
        }
    }
}

/// Deletes the object with a uid precondition, so that a newer object with the same name is not
/// deleted by mistake. Succeeds if the object is already gone.
pub async fn delete<K>(api: &Api<K>, object: &K) -> Result<(), Failure>
where
    K: Resource + Clone + Debug + DeserializeOwned,
{
    let parameters = DeleteParams::default().preconditions(Preconditions {
        uid: object.uid(),
        resource_version: None,
    });
    match with_timeout(api.delete(&object.name_any(), &parameters)).await {
        Err(failure) if !failure.has_status(NOT_FOUND) && !failure.has_status(CONFLICT) => {
            Err(failure)
        }
        _ => Ok(()),
    }
}
