//! Reads and writes the objects of the servers' namespace.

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
use crate::failure::{FORBIDDEN, Failure, within};

pub struct Apis {
    pub kubernetes: kube::Client,
    namespace: String,
    /// Selects the servers' StatefulSet and pods.
    pub selector: ListParams,
    pub pods: Api<Pod>,
    pub claims: Api<PersistentVolumeClaim>,
    pub volumes: Api<PersistentVolume>,
    /// The folder on the nodes in which the operator makes volumes. None = they are of another class.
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

    pub fn of<K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>>(&self) -> Api<K> {
        Api::namespaced(self.kubernetes.clone(), &self.namespace)
    }

    pub async fn stateful_set(&self) -> Result<Option<StatefulSet>, Failure> {
        Ok(within(self.of().list(&self.selector)).await?.items.pop())
    }

    /// Returns an empty ConfigMap if there is none, or if a role that was written for an earlier release cannot read it.
    pub async fn map(&self, name: &str) -> Result<ConfigMap, Failure> {
        match within(self.maps.get_opt(name)).await {
            Err(failure) if failure.is(FORBIDDEN) => Ok(ConfigMap::default()),
            found => Ok(found?.unwrap_or_default()),
        }
    }

    /// Logs a note about the servers, and writes it as an event.
    pub async fn report(&self, regarding: ObjectReference, reason: &str, note: &str) {
        warn_once(&self.kubernetes, warning(regarding, ("Move", reason), note)).await;
    }
}

/// The text under one of a ConfigMap's keys; empty if there is none.
pub fn value<'a>(map: &'a ConfigMap, key: &str) -> &'a str {
    map.data
        .as_ref()
        .and_then(|data| data.get(key))
        .map_or("", String::as_str)
}

/// Creates or replaces the object. Fails if it has changed since it was read, so two operators never both succeed.
pub async fn save<K>(api: &Api<K>, name: &str, mut object: K) -> Result<K, Failure>
where
    K: Resource + Clone + Debug + DeserializeOwned + Serialize,
{
    let parameters = PostParams::default();
    match object.meta_mut().name.replace(name.to_owned()) {
        Some(_) => within(api.replace(name, &parameters, &object)).await,
        None => within(api.create(&parameters, &object)).await,
    }
}

/// Deletes this very object, and no later one of its name.
pub async fn delete<K>(api: &Api<K>, object: &K) -> Result<(), Failure>
where
    K: Resource + Clone + Debug + DeserializeOwned,
{
    let parameters = DeleteParams::default().preconditions(Preconditions {
        uid: object.uid(),
        resource_version: None,
    });
    within(api.delete(&object.name_any(), &parameters)).await?;
    Ok(())
}
