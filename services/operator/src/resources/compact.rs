//! Defines the small form in which the operator caches custom resources. A cluster can have tens of
//! thousands of IPClaims, and each takes over ten kilobytes as a tree of JSON values.

use std::borrow::Cow;
use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::Resource;
use kube::core::{ApiResource, DynamicObject, DynamicResourceScope, ObjectMeta};
use serde::Deserialize;

use crate::cache::Cached;
use crate::key::Key;

/// The prefix of the labels and annotations that the controllers read.
const OWN_PREFIX: &str = "berth.io/";

/// The parts of a custom resource that the controllers read.
///
/// Two versions of an object always compare as different, even if only an omitted field has
/// changed. The controllers need each new resource version, because their writes fail with an
/// outdated one.
#[derive(Clone, Debug, PartialEq)]
pub struct CompactObject {
    key: Key,
    uid: Option<Box<str>>,
    resource_version: Option<Box<str>>,
    generation: Option<i64>,
    created: Option<Time>,
    deleted: Option<Time>,
    finalizers: Box<[Box<str>]>,
    labels: Pairs,
    annotations: Pairs,
    /// The spec and the status, as JSON text. They are not parsed into a struct, because the
    /// controller must be able to report an invalid spec in the object's status.
    data: Box<str>,
}

/// The names and values of labels or annotations.
type Pairs = Box<[(Box<str>, Box<str>)]>;

impl CompactObject {
    pub fn new(object: &DynamicObject) -> Self {
        let metadata = &object.metadata;
        let finalizers = metadata.finalizers.iter().flatten();
        Self {
            key: Key::of(metadata),
            uid: metadata.uid.as_deref().map(Box::from),
            resource_version: metadata.resource_version.as_deref().map(Box::from),
            generation: metadata.generation,
            created: metadata.creation_timestamp.clone(),
            deleted: metadata.deletion_timestamp.clone(),
            finalizers: finalizers.map(|name| name.as_str().into()).collect(),
            labels: own_pairs(metadata.labels.as_ref()),
            annotations: own_pairs(metadata.annotations.as_ref()),
            data: object.data.to_string().as_str().into(),
        }
    }

    /// Rebuilds the object for a controller to work on.
    ///
    /// The result lacks other programs' labels and annotations, so never use it to replace the
    /// whole object. It can replace the status, because the API server then ignores all other
    /// fields.
    pub fn expand(&self) -> DynamicObject {
        let namespace = Some(self.key.namespace()).filter(|name| !name.is_empty());
        let finalizers = self.finalizers.iter().map(ToString::to_string);
        let metadata = ObjectMeta {
            namespace: namespace.map(str::to_owned),
            name: Some(self.key.name().to_owned()),
            uid: self.uid.as_deref().map(str::to_owned),
            resource_version: self.resource_version.as_deref().map(str::to_owned),
            generation: self.generation,
            creation_timestamp: self.created.clone(),
            deletion_timestamp: self.deleted.clone(),
            finalizers: Some(finalizers.collect()),
            labels: Some(to_map(&self.labels)),
            annotations: Some(to_map(&self.annotations)),
            ..ObjectMeta::default()
        };
        DynamicObject {
            types: None,
            metadata,
            // `new` wrote this text, so parsing it cannot fail.
            data: serde_json::from_str(&self.data).unwrap_or_default(),
        }
    }

    pub fn uid(&self) -> Option<&str> {
        self.uid.as_deref()
    }
}

impl Cached for CompactObject {
    fn key(&self) -> Key {
        self.key.clone()
    }
}

fn own_pairs(map: Option<&BTreeMap<String, String>>) -> Pairs {
    let all = map.into_iter().flatten();
    all.filter(|(name, _)| name.starts_with(OWN_PREFIX))
        .map(|(name, value)| (name.as_str().into(), value.as_str().into()))
        .collect()
}

fn to_map(pairs: &Pairs) -> BTreeMap<String, String> {
    let owned = pairs
        .iter()
        .map(|(name, value)| (name.to_string(), value.to_string()));
    owned.collect()
}

/// A custom resource as kube's watcher receives it. The watcher keeps a whole page of a list
/// response in memory, so each object is converted to a [`CompactObject`] as soon as it is parsed.
#[derive(Clone, Debug, Deserialize)]
#[serde(from = "DynamicObject")]
pub struct Received {
    /// Holds only the resource version, from which the watcher resumes.
    metadata: ObjectMeta,
    pub object: CompactObject,
}

impl From<DynamicObject> for Received {
    fn from(whole: DynamicObject) -> Self {
        Self {
            object: CompactObject::new(&whole),
            metadata: ObjectMeta {
                resource_version: whole.metadata.resource_version,
                ..ObjectMeta::default()
            },
        }
    }
}

impl Resource for Received {
    type DynamicType = ApiResource;
    type Scope = DynamicResourceScope;

    fn kind(resource: &ApiResource) -> Cow<'_, str> {
        DynamicObject::kind(resource)
    }

    fn group(resource: &ApiResource) -> Cow<'_, str> {
        DynamicObject::group(resource)
    }

    fn version(resource: &ApiResource) -> Cow<'_, str> {
        DynamicObject::version(resource)
    }

    fn plural(resource: &ApiResource) -> Cow<'_, str> {
        DynamicObject::plural(resource)
    }

    fn meta(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::{CompactObject, DynamicObject};

    /// Promise: the cache drops what other programs have added to an object. It keeps everything
    /// that the controllers read, even an invalid spec.
    #[test]
    fn only_what_controllers_read_is_kept() {
        let needed = json!({
            "metadata": {
                "namespace": "shop", "name": "db-0", "uid": "1", "resourceVersion": "7", "generation": 2,
                "creationTimestamp": "2026-01-01T00:00:00Z", "deletionTimestamp": "2026-01-02T00:00:00Z",
                "finalizers": ["example.com/backup", "berth.io/ledger"],
                "labels": {"berth.io/generated": "true"}, "annotations": {"berth.io/paused": "true"},
            },
            "spec": {"addresses": 5},
            "status": {"state": "held"},
        });
        let mut whole = needed.clone();
        let metadata = &mut whole["metadata"];
        metadata["managedFields"] = json!([{"manager": "kubectl", "fieldsV1": {"f:spec": {}}}]);
        metadata["annotations"]["kubectl.kubernetes.io/last-applied-configuration"] = "{}".into();
        metadata["labels"]["app"] = "db".into();
        let parse = |object| from_value::<DynamicObject>(object).expect("an object");
        assert_eq!(CompactObject::new(&parse(whole)).expand(), parse(needed));
    }
}
