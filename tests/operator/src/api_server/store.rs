//! All objects and the last changes. Pure: no clock, no network.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::Arc;

use serde_json::{Value, json};

use super::path::Target;

/// So many changes are remembered; a watch from before them is 410. Few, so that it happens.
const REMEMBERED: usize = 40;
/// A page is shorter than anybody asks for, so that there are several.
const PAGE: usize = 7;
/// Changes between two looks that a stale list shows.
const LOOK_EVERY: u64 = 10;

/// Lists of which the next page can be had; 410 for others.
const LISTS_UNDER_WAY: usize = 8;

/// (resource, namespace, name)
type Key = (String, String, String);
/// Copied when it changes while somebody reads an older one.
type Objects = Arc<BTreeMap<Key, Arc<Value>>>;

#[derive(Clone, Default)]
pub(super) struct Store {
    objects: Objects,
    version: u64,
    changes: VecDeque<Change>,
    /// As it was some time ago, with its version.
    earlier: (u64, Objects),
    /// As they were when somebody asked for the first page.
    listed: VecDeque<(u64, Objects)>,
}

/// What a watch says.
#[derive(Clone)]
pub(super) struct Change {
    pub version: u64,
    pub resource: String,
    pub namespace: String,
    /// "ADDED", "MODIFIED", "DELETED"
    pub what: &'static str,
    pub object: Arc<Value>,
}

/// An HTTP status, Kubernetes' reason, and words.
pub(super) type Refusal = (u16, &'static str, String);

impl Store {
    pub fn version(&self) -> u64 {
        self.version
    }

    pub fn count(&self, resource: &str) -> usize {
        self.objects.keys().filter(|key| key.0 == resource).count()
    }

    pub fn get(&self, target: &Target) -> Result<Arc<Value>, Refusal> {
        let found = self.objects.get(&key(target)).cloned();
        found.ok_or_else(|| (404, "NotFound", format!("{} not found", target.name)))
    }

    pub fn create(&mut self, target: &Target, mut object: Value) -> Result<Arc<Value>, Refusal> {
        let name = object["metadata"]["name"]
            .as_str()
            .unwrap_or_default()
            .to_owned();
        let target = Target {
            name,
            ..target.clone()
        };
        if target.name.is_empty() {
            return Err((422, "Invalid", "metadata.name is required".to_owned()));
        }
        if self.objects.contains_key(&key(&target)) {
            return Err((
                409,
                "AlreadyExists",
                format!("{} already exists", target.name),
            ));
        }
        if !target.namespace.is_empty() {
            object["metadata"]["namespace"] = json!(target.namespace);
        }
        object["metadata"]["uid"] = json!(format!("uid-{}", self.version + 1));
        Ok(self.put(&target, "ADDED", object))
    }

    /// With a resourceVersion only in place of exactly that one.
    pub fn update(&mut self, target: &Target, mut object: Value) -> Result<Arc<Value>, Refusal> {
        let found = self.get(target)?;
        let version = &object["metadata"]["resourceVersion"];
        if !version.is_null() && *version != found["metadata"]["resourceVersion"] {
            let words =
                "the object has been modified; please apply your changes to the latest version";
            return Err((409, "Conflict", words.to_owned()));
        }
        object["metadata"]["uid"] = found["metadata"]["uid"].clone();
        Ok(self.put(target, "MODIFIED", object))
    }

    pub fn patch(&mut self, target: &Target, patch: &Value) -> Result<Arc<Value>, Refusal> {
        let mut object = Value::clone(&*self.get(target)?);
        merge(&mut object, patch);
        self.update(target, object)
    }

    /// A pod on a node is only marked, unless its time is over: it goes when its kubelet, or somebody else, deletes it once more without one.
    pub fn delete(&mut self, target: &Target, options: &Value) -> Result<Arc<Value>, Refusal> {
        let mut object = Value::clone(&*self.get(target)?);
        let is_placed = target.resource == "pods" && !object["spec"]["nodeName"].is_null();
        if is_placed && options["gracePeriodSeconds"] != 0 {
            object["metadata"]["deletionTimestamp"] = json!("2026-01-31T14:02:11Z");
            return Ok(self.put(target, "MODIFIED", object));
        }
        let object = self.put(target, "DELETED", object);
        Arc::make_mut(&mut self.objects).remove(&key(target));
        Ok(object)
    }

    /// A page, in order. `after` is the version of the whole list, and the last object of the page before.
    pub fn list(
        &mut self,
        target: &Target,
        after: Option<(u64, &str)>,
        stale: bool,
    ) -> Result<Value, Refusal> {
        let (version, objects) = match after {
            Some((version, _)) => {
                let mut listed = self.listed.iter();
                let found = listed.find(|(listed, _)| *listed == version);
                let expired = || (410, "Expired", "the continue token is too old".to_owned());
                found.cloned().ok_or_else(expired)?
            }
            None if stale => self.earlier.clone(),
            None => (self.version, Arc::clone(&self.objects)),
        };
        let first = (target.resource.clone(), String::new(), String::new());
        let from = match after.and_then(|(_, last)| last.split_once('/')) {
            Some((namespace, name)) => Bound::Excluded((
                target.resource.clone(),
                namespace.to_owned(),
                name.to_owned(),
            )),
            None => Bound::Included(first),
        };
        let mut found = objects
            .range((from, Bound::Unbounded))
            .take_while(|((resource, ..), _)| *resource == target.resource)
            .filter(|((_, namespace, _), _)| target.covers(namespace));
        let page: Vec<_> = found.by_ref().take(PAGE).collect();
        let last = page
            .last()
            .map(|((_, namespace, name), _)| format!("{version}/{namespace}/{name}"));
        let rest = found.next().and(last).unwrap_or_default();
        let items: Vec<&Value> = page.into_iter().map(|(_, object)| &**object).collect();
        if after.is_none() && !rest.is_empty() {
            self.listed.push_back((version, Arc::clone(&objects)));
            if self.listed.len() > LISTS_UNDER_WAY {
                self.listed.pop_front();
            }
        }
        Ok(json!({
            "kind": "List",
            "apiVersion": "v1",
            "metadata": {"resourceVersion": version.to_string(), "continue": rest},
            // As Go writes it.
            "items": if items.is_empty() { Value::Null } else { json!(items) },
        }))
    }

    /// Changes after a version; None if some of them are forgotten.
    pub fn since(&self, target: &Target, version: u64) -> Option<Vec<Change>> {
        let forgotten = self
            .changes
            .front()
            .map_or(self.version, |first| first.version - 1);
        let of_target = |change: &&Change| {
            change.resource == target.resource && target.covers(&change.namespace)
        };
        let newer = self
            .changes
            .iter()
            .filter(|change| change.version > version);
        (version >= forgotten).then(|| newer.filter(of_target).cloned().collect())
    }

    fn put(&mut self, target: &Target, what: &'static str, mut object: Value) -> Arc<Value> {
        if self.version.is_multiple_of(LOOK_EVERY) {
            self.earlier = (self.version, Arc::clone(&self.objects));
        }
        self.version += 1;
        object["metadata"]["resourceVersion"] = json!(self.version.to_string());
        let object = Arc::new(object);
        Arc::make_mut(&mut self.objects).insert(key(target), Arc::clone(&object));
        self.changes.push_back(Change {
            version: self.version,
            resource: target.resource.clone(),
            namespace: target.namespace.clone(),
            what,
            object: Arc::clone(&object),
        });
        if self.changes.len() > REMEMBERED {
            self.changes.pop_front();
        }
        object
    }
}

impl Target {
    fn covers(&self, namespace: &str) -> bool {
        self.namespace.is_empty() || self.namespace == namespace
    }
}

fn key(target: &Target) -> Key {
    let Target {
        resource,
        namespace,
        name,
        ..
    } = target.clone();
    (resource, namespace, name)
}

/// RFC 7386.
fn merge(object: &mut Value, patch: &Value) {
    let Value::Object(patch) = patch else {
        object.clone_from(patch);
        return;
    };
    if !object.is_object() {
        *object = json!({});
    }
    for (name, patch) in patch {
        if patch.is_null() {
            object
                .as_object_mut()
                .and_then(|object| object.remove(name));
        } else {
            merge(&mut object[name], patch);
        }
    }
}

#[cfg(test)]
mod tests {
    use axum::http::Uri;
    use serde_json::{Value, json};

    use super::{PAGE, REMEMBERED, Store, Target};

    fn pods() -> Target {
        Target::of(&Uri::from_static("/api/v1/namespaces/shop/pods")).expect("a target")
    }

    fn pod(name: usize) -> Value {
        json!({"metadata": {"name": format!("web-{name:03}")}})
    }

    /// Promise: pages are of one moment, whatever changes in between, and together they are everything.
    #[test]
    fn pages_are_of_one_moment() {
        let mut store = Store::default();
        for name in 0..PAGE * 2 + 1 {
            store.create(&pods(), pod(name)).expect("created");
        }
        let (mut names, mut rest) = (0, None::<(u64, String)>);
        loop {
            let after = rest
                .as_ref()
                .map(|(version, last)| (*version, last.as_str()));
            let page = store.list(&pods(), after, false).expect("a page");
            names += page["items"].as_array().expect("items").len();
            store.create(&pods(), pod(900 + names)).expect("created");
            let token = page["metadata"]["continue"].as_str().expect("a token");
            let Some((version, last)) = token.split_once('/') else {
                break;
            };
            rest = Some((version.parse().expect("a version"), last.to_owned()));
        }
        assert_eq!(names, PAGE * 2 + 1);
    }

    /// Promise: an old version conflicts, forgotten changes are said to be forgotten, a patch with null takes away.
    #[test]
    fn versions_are_kept_as_kubernetes_keeps_them() {
        let mut store = Store::default();
        let old = store.create(&pods(), pod(1)).expect("created");
        let one = Target {
            name: "web-001".to_owned(),
            ..pods()
        };
        let labels = |value: Value| json!({"metadata": {"labels": {"app": value}}});
        store.patch(&one, &labels(json!("web"))).expect("patched");
        assert_eq!(
            store.update(&one, Value::clone(&old)).expect_err("old").0,
            409
        );
        let bare = store.patch(&one, &labels(Value::Null)).expect("patched");
        assert_eq!(bare["metadata"]["labels"], json!({}));
        assert_eq!(store.since(&pods(), 1).expect("known").len(), 2);
        for name in 2..REMEMBERED + 2 {
            store.create(&pods(), pod(name)).expect("created");
        }
        assert!(store.since(&pods(), 1).is_none());
        assert_eq!(
            store.since(&pods(), store.version()).expect("known").len(),
            0
        );
    }
}
