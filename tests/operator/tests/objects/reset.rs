//! Empties an API server that has no controllers. An untouched install of the chart can stay,
//! and a changed one can be restored without Helm.
//!
//! Namespaces stay, without their labels. So do Berth's definitions and its admission policy, as
//! after `helm uninstall`: the definitions are costly to load, and the policy does not work again
//! once its binding was deleted.

use std::collections::BTreeSet;

use berth_operator_tests::kubernetes::Kubernetes;
use berth_testkit::polling::eventually;
use http::Method;
use serde_json::{Value, json};

use crate::world::items;

const DEFINITIONS: &str = "customresourcedefinitions";
/// The API server fills these by itself.
const BUILT_IN: [&str; 5] = [
    "apiservices",
    "ipaddresses",
    "servicecidrs",
    "flowschemas",
    "prioritylevelconfigurations",
];

/// The objects that an install of the chart has written, in Helm's order. Each write to an object
/// gives it a new resource version, so the versions show whether a test has touched the install.
pub struct Install(Vec<Object>);

struct Object {
    /// The path of its API group.
    group: String,
    plural: String,
    body: Value,
}

/// Kinds of objects, each as the path of its API group and its plural name.
type Kinds = BTreeSet<(String, String)>;

impl Object {
    fn kind(&self) -> (String, String) {
        (self.group.clone(), self.plural.clone())
    }

    fn metadata(&self) -> &Value {
        &self.body["metadata"]
    }

    fn version(&self) -> u64 {
        let version = text(&self.metadata()["resourceVersion"]);
        version.parse().expect("etcd's revision")
    }

    /// Returns the path at which objects like this one are created.
    fn collection(&self) -> String {
        let Self { group, plural, .. } = self;
        match self.metadata()["namespace"].as_str() {
            Some(namespace) => format!("{group}/namespaces/{namespace}/{plural}"),
            None => format!("{group}/{plural}"),
        }
    }

    fn path(&self) -> String {
        format!("{}/{}", self.collection(), text(&self.metadata()["name"]))
    }
}

impl Install {
    /// Call it right after the install.
    pub async fn record(kubernetes: &Kubernetes) -> Self {
        let mut objects = list_all(kubernetes).await;
        objects.sort_by_key(Object::version);
        Self(objects)
    }

    /// Writes the objects that are missing or changed. Call it after [`reset`].
    pub async fn restore(&mut self, kubernetes: &Kubernetes) {
        for object in &mut self.0 {
            // The admission policies notice a little later that their parameters are deleted.
            let what = format!("{} is restored", object.path());
            object.body = eventually(&what, async || write(kubernetes, object).await).await;
        }
    }

    fn versions(&self) -> BTreeSet<u64> {
        self.0.iter().map(Object::version).collect()
    }
}

/// Deletes what tests have made. If `install` is unchanged, it stays, and this returns true.
pub async fn reset(kubernetes: &Kubernetes, install: Option<&Install>) -> bool {
    let objects = list_all(kubernetes).await;
    let present = BTreeSet::from_iter(objects.iter().map(Object::version));
    let kept = install
        .map(Install::versions)
        .filter(|versions| versions.is_subset(&present));
    let is_leftover = |object: &Object| {
        let is_kept = kept
            .as_ref()
            .is_some_and(|kept| kept.contains(&object.version()));
        !is_kept && !outlives_uninstall(object.metadata())
    };
    let sweep = async |objects: Vec<Object>| {
        let mut result = Ok(());
        for object in objects.into_iter().filter(is_leftover) {
            delete(kubernetes, &object).await?;
            result = Err(format!("{} was there", object.path()));
        }
        result
    };
    // Listing every kind takes about 80 calls, so later rounds list only the kinds that had
    // leftovers.
    let leftovers = objects.iter().filter(|object| is_leftover(object));
    let kinds = Kinds::from_iter(leftovers.map(Object::kind));
    if sweep(objects).await.is_err() {
        let again = async || sweep(list(kubernetes, Some(&kinds)).await?).await;
        eventually("the API server is empty", again).await;
    }
    for namespace in kubernetes.list("/api/v1/namespaces").await {
        let path = format!(
            "/api/v1/namespaces/{}",
            text(&namespace["metadata"]["name"])
        );
        let patch = json!({"metadata": {"labels": null}});
        kubernetes.patch(&path, &patch).await;
    }
    kept.is_some()
}

async fn list_all(kubernetes: &Kubernetes) -> Vec<Object> {
    // A deleted definition goes a little later, and calls for its kind may fail meanwhile.
    eventually("all is listed", async || list(kubernetes, None).await).await
}

/// Lists the objects of the kinds in `only`, or of all kinds. It leaves out namespaces, and the
/// objects that the API server has made by itself.
async fn list(kubernetes: &Kubernetes, only: Option<&Kinds>) -> Result<Vec<Object>, String> {
    let get = async |path: &str| kubernetes.call(Method::GET, path, None).await;
    let mut groups = vec!["/api/v1".to_owned()];
    for group in items(&get("/apis").await?["groups"]) {
        groups.push(format!(
            "/apis/{}",
            text(&group["preferredVersion"]["groupVersion"])
        ));
    }
    groups.retain(|group| only.is_none_or(|kinds| kinds.iter().any(|(wanted, _)| wanted == group)));
    let mut objects = Vec::new();
    for group in groups {
        for resource in items(&get(&group).await?["resources"]) {
            let plural = text(&resource["name"]);
            // Namespaces and subresources lack this verb.
            if !items(&resource["verbs"]).contains(&json!("deletecollection"))
                || BUILT_IN.contains(&plural)
                || only.is_some_and(|kinds| !kinds.contains(&(group.clone(), plural.to_owned())))
            {
                continue;
            }
            for object in items(&get(&format!("{group}/{plural}")).await?["items"]) {
                if !is_built_in(&object["metadata"]) {
                    objects.push(Object {
                        group: group.clone(),
                        plural: plural.to_owned(),
                        body: object.clone(),
                    });
                }
            }
        }
    }
    Ok(objects)
}

fn is_built_in(metadata: &Value) -> bool {
    let writers = items(&metadata["managedFields"]);
    !writers.is_empty()
        && writers
            .iter()
            .all(|value| value["manager"] == "kube-apiserver")
}

fn outlives_uninstall(metadata: &Value) -> bool {
    metadata["annotations"]["helm.sh/resource-policy"] == "keep" && metadata["namespace"].is_null()
}

/// Creates or replaces the object unless it is unchanged. Returns it as the API server has it then.
async fn write(kubernetes: &Kubernetes, object: &Object) -> Result<Value, String> {
    let path = object.path();
    let found = kubernetes.get(&path).await.unwrap_or_default();
    if found["metadata"]["resourceVersion"] == object.metadata()["resourceVersion"] {
        return Ok(found);
    }
    if !found["metadata"]["deletionTimestamp"].is_null() {
        return Err("it is still being deleted".to_owned());
    }
    let mut body = object.body.clone();
    for field in ["uid", "resourceVersion", "creationTimestamp"] {
        body["metadata"][field] = found["metadata"][field].clone();
    }
    let (method, target) = if found.is_null() {
        (Method::POST, object.collection())
    } else {
        (Method::PUT, path.clone())
    };
    kubernetes.call(method, &target, Some(&body)).await?;
    // Give the fields back to Helm. Its upgrades would otherwise conflict with that write.
    let owners = json!({"metadata": {"managedFields": object.metadata()["managedFields"]}});
    kubernetes.call(Method::PATCH, &path, Some(&owners)).await
}

async fn delete(kubernetes: &Kubernetes, object: &Object) -> Result<(), String> {
    let path = object.path();
    let now = json!({"gracePeriodSeconds": 0, "propagationPolicy": "Background"});
    kubernetes.call(Method::DELETE, &path, Some(&now)).await?;
    // Without its finalizer, a definition would leave its objects in etcd.
    if object.plural != DEFINITIONS && !items(&object.metadata()["finalizers"]).is_empty() {
        let patch = json!({"metadata": {"finalizers": null}});
        kubernetes.call(Method::PATCH, &path, Some(&patch)).await?;
    }
    Ok(())
}

fn text(value: &Value) -> &str {
    value.as_str().expect("a text")
}
