//! Empties an API server that has no controllers. An untouched install of the chart can stay.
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

/// The resource versions of the objects that an install of the chart has written. Each write to an
/// object gives it a new version, so these show whether a test has touched the install.
#[derive(Default)]
pub struct Install(BTreeSet<String>);

struct Object {
    /// The path of its API group.
    group: String,
    plural: String,
    metadata: Value,
}

/// Kinds of objects, each as the path of its API group and its plural name.
type Kinds = BTreeSet<(String, String)>;

impl Object {
    fn kind(&self) -> (String, String) {
        (self.group.clone(), self.plural.clone())
    }
}

impl Install {
    /// Call it right after the install.
    pub async fn record(kubernetes: &Kubernetes) -> Self {
        let objects = list_all(kubernetes).await;
        let namespace = kubernetes.get("/api/v1/namespaces/berth").await;
        let namespace = namespace.expect("Helm has made it");
        let all = objects.iter().map(|object| &object.metadata);
        Self(all.chain([&namespace["metadata"]]).map(version).collect())
    }

    fn has(&self, metadata: &Value) -> bool {
        self.0.contains(&version(metadata))
    }

    fn is_intact(&self, objects: &[Object], namespaces: &[Value]) -> bool {
        let all = objects.iter().map(|object| &object.metadata);
        let all = all.chain(namespaces.iter().map(|namespace| &namespace["metadata"]));
        let present = BTreeSet::from_iter(all.map(version));
        self.0.is_subset(&present)
    }
}

/// Deletes what tests have made. If `install` is unchanged, it stays and is returned.
pub async fn reset(kubernetes: &Kubernetes, install: Option<Install>) -> Option<Install> {
    let objects = list_all(kubernetes).await;
    let namespaces = kubernetes.list("/api/v1/namespaces").await;
    let install = install.filter(|install| install.is_intact(&objects, &namespaces));
    let is_installed = |metadata: &Value| install.as_ref().is_some_and(|kept| kept.has(metadata));
    let is_leftover =
        |object: &Object| !is_installed(&object.metadata) && !outlives_uninstall(&object.metadata);
    let sweep = async |objects: Vec<Object>| {
        let mut result = Ok(());
        for object in objects.into_iter().filter(is_leftover) {
            delete(kubernetes, &object).await?;
            result = Err(format!("{} had {}", object.plural, object.metadata["name"]));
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
    for metadata in namespaces.iter().map(|namespace| &namespace["metadata"]) {
        if !is_installed(metadata) {
            let path = format!("/api/v1/namespaces/{}", text(&metadata["name"]));
            let patch = json!({"metadata": {"labels": null}});
            kubernetes.patch(&path, &patch).await;
        }
    }
    install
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
    groups.retain(|group| only.is_none_or(|kinds| kinds.iter().any(|(own, _)| own == group)));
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
                        metadata: object["metadata"].clone(),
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

fn version(metadata: &Value) -> String {
    text(&metadata["resourceVersion"]).to_owned()
}

async fn delete(kubernetes: &Kubernetes, object: &Object) -> Result<(), String> {
    let Object {
        group,
        plural,
        metadata,
    } = object;
    let name = text(&metadata["name"]);
    let path = match metadata["namespace"].as_str() {
        Some(namespace) => format!("{group}/namespaces/{namespace}/{plural}/{name}"),
        None => format!("{group}/{plural}/{name}"),
    };
    let now = json!({"gracePeriodSeconds": 0, "propagationPolicy": "Background"});
    kubernetes.call(Method::DELETE, &path, Some(&now)).await?;
    // Without its finalizer, a definition would leave its objects in etcd.
    if plural != DEFINITIONS && !items(&metadata["finalizers"]).is_empty() {
        let patch = json!({"metadata": {"finalizers": null}});
        kubernetes.call(Method::PATCH, &path, Some(&patch)).await?;
    }
    Ok(())
}

fn text(value: &Value) -> &str {
    value.as_str().expect("a text")
}
