//! Empties an API server that has no controllers.
//!
//! Namespaces stay, without their labels. So do Berth's definitions and its admission policy, as after `helm uninstall`: the
//! definitions are costly to load, and the policy does not work again once its binding was deleted.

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

pub async fn reset(kubernetes: &Kubernetes) {
    // A deleted definition goes a little later, and calls for its kind may fail meanwhile.
    eventually("the API server is empty", async || sweep(kubernetes).await).await;
    for namespace in kubernetes.list("/api/v1/namespaces").await {
        let path = format!(
            "/api/v1/namespaces/{}",
            text(&namespace["metadata"]["name"])
        );
        kubernetes
            .patch(&path, &json!({"metadata": {"labels": null}}))
            .await;
    }
}

/// Deletes what tests have made. Succeeds only if there was nothing.
async fn sweep(kubernetes: &Kubernetes) -> Result<(), String> {
    let get = async |path: &str| kubernetes.call(Method::GET, path, None).await;
    let mut groups = vec!["/api/v1".to_owned()];
    for group in items(&get("/apis").await?["groups"]) {
        groups.push(format!(
            "/apis/{}",
            text(&group["preferredVersion"]["groupVersion"])
        ));
    }
    let mut result = Ok(());
    for group in groups {
        for resource in items(&get(&group).await?["resources"]) {
            let plural = text(&resource["name"]);
            // Namespaces and subresources lack this verb.
            if !items(&resource["verbs"]).contains(&json!("deletecollection"))
                || BUILT_IN.contains(&plural)
            {
                continue;
            }
            for object in items(&get(&format!("{group}/{plural}")).await?["items"]) {
                let metadata = &object["metadata"];
                if !stays(metadata) {
                    delete(kubernetes, &group, plural, metadata).await?;
                    result = Err(format!("{plural} had {}", metadata["name"]));
                }
            }
        }
    }
    result
}

fn stays(metadata: &Value) -> bool {
    let writers = items(&metadata["managedFields"]);
    let is_built_in = !writers.is_empty()
        && writers
            .iter()
            .all(|value| value["manager"] == "kube-apiserver");
    let is_kept = metadata["annotations"]["helm.sh/resource-policy"] == "keep";
    is_built_in || (is_kept && metadata["namespace"].is_null())
}

async fn delete(
    kubernetes: &Kubernetes,
    group: &str,
    plural: &str,
    metadata: &Value,
) -> Result<(), String> {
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
