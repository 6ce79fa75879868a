//! Defines the record that describes how Berth was installed: its image, its namespace and its
//! pods' settings. `kubectl berth uninstall` reads this record after the Helm release or the
//! manifest has been deleted.
//!
//! The operator keeps the record in `kube-system`, because deleting a manifest may delete Berth's
//! own namespace.

use serde_json::{Value, json};

/// The label on the objects that Berth has created. It tells `kubectl berth uninstall` which
/// objects it may delete.
pub const OWNED_LABEL: &str = "berth.io/owned";
/// The name of the ConfigMap that records how Berth was installed.
pub const CONFIG_MAP: &str = "berth-installation";
/// The namespace of the ConfigMap [`CONFIG_MAP`].
pub const NAMESPACE: &str = "kube-system";
/// The only key in the ConfigMap [`CONFIG_MAP`].
pub const KEY: &str = "installation.json";
/// The names of the Services of Berth's servers, one per server. The servers identify each other by
/// these Services' cluster IPs.
pub const SERVER_SERVICES: [&str; 3] = ["berth-0", "berth-1", "berth-2"];
/// The name of a spare ServiceAccount, and of its ClusterRole and ClusterRoleBinding. Deleting
/// Berth's install manifest deletes the operator's normal account. The operator then uses the spare
/// account to remove its finalizers.
pub const SPARE_ACCOUNT: &str = "berth-finalizers";
/// The environment variables that are copied from the agents into the installation record. An
/// uninstall needs them to clean the nodes. Other variables might hold secrets, so they are left
/// out.
const VARIABLES: [&str; 5] = [
    "KUBERNETES_SERVICE_HOST",
    "KUBERNETES_SERVICE_PORT",
    "BERTH_CONFLIST",
    "BERTH_CNI_BIN_DIR",
    "BERTH_CNI_CONF_DIR",
];
/// Deployment tools such as Argo CD and Helm mark the objects they manage with labels and
/// annotations whose keys contain these strings. If we copied such a mark to another object, the
/// tool would delete or restore the wrong object.
const TRACKING: [&str; 10] = [
    "argoproj.io/",
    "app.kubernetes.io/instance",
    "kapp.k14s.io/",
    "objectset.rio.cattle.io/",
    "fluxcd.io/",
    "applyset.kubernetes.io/",
    "kubectl.kubernetes.io/",
    "deprecated.daemonset.",
    "helm.sh/",
    "app.kubernetes.io/managed-by",
];

/// Builds the record from the Namespace, the agents' DaemonSet, the servers' StatefulSet and the
/// servers' Services.
pub fn describe(namespace: &Value, agents: &Value, servers: &Value, services: &[Value]) -> Value {
    let template = &agents["spec"]["template"];
    let pod = &template["spec"];
    let containers = || items(&pod["containers"]);
    let small = containers()
        .find(|container| container["name"] == "node")
        .unwrap_or(&pod["containers"][0]);
    let variables = containers()
        .flat_map(|container| items(&container["env"]))
        .filter_map(|variable| Some((variable["name"].as_str()?, variable["value"].as_str()?)))
        .filter(|(name, _)| VARIABLES.contains(name));
    let folders = items(&servers["spec"]["template"]["spec"]["volumes"])
        .filter(|volume| volume["name"] == "berth-volumes" || volume["name"] == "backups")
        .filter_map(|volume| volume["hostPath"]["path"].as_str());
    json!({
        "namespace": namespace["metadata"]["name"],
        "namespaceMetadata": untracked(&namespace["metadata"]),
        "metadata": untracked(&agents["metadata"]),
        "podMetadata": untracked(&template["metadata"]),
        "pod": pick(pod, &["imagePullSecrets", "nodeSelector", "affinity", "securityContext", "runtimeClassName"]),
        "container": pick(small, &["image", "imagePullPolicy", "resources"]),
        "variables": Value::from_iter(variables),
        "folders": Value::from_iter(folders),
        "services": Value::from_iter(services.iter().map(restorable)),
    })
}

/// Returns the ConfigMap that stores `record`.
pub fn config_map(record: &Value) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"name": CONFIG_MAP, "namespace": NAMESPACE, "labels": record["metadata"]["labels"]},
        "data": {KEY: record.to_string()},
    })
}

/// Returns the labels and annotations that mark an object as part of a Helm release. Without them,
/// `helm install` refuses to adopt an object that already exists.
pub fn helm_ownership(release: &str, namespace: &str) -> Value {
    json!({
        "labels": {"app.kubernetes.io/managed-by": "Helm"},
        "annotations": {"meta.helm.sh/release-name": release, "meta.helm.sh/release-namespace": namespace},
    })
}

/// Returns a manifest that recreates a server's Service with the same cluster IP. Both Helm and
/// `kubectl apply` can adopt the recreated Service.
fn restorable(service: &Value) -> Value {
    let old = &service["metadata"];
    let release = old["annotations"]["meta.helm.sh/release-name"].as_str();
    let namespace = old["namespace"].as_str().unwrap_or_default();
    let mut metadata = helm_ownership(release.unwrap_or("berth"), namespace);
    metadata["name"] = old["name"].clone();
    metadata["namespace"] = namespace.into();
    for (key, value) in untracked(old)["labels"].as_object().into_iter().flatten() {
        metadata["labels"][key] = value.clone();
    }
    let keys = ["clusterIP", "selector", "ports", "publishNotReadyAddresses"];
    json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": pick(&service["spec"], &keys)})
}

/// Returns the labels and annotations in `metadata`, except those of deployment tools.
pub fn untracked(metadata: &Value) -> Value {
    let filtered = |map: &Value| {
        let mut map = map.as_object().cloned().unwrap_or_default();
        map.retain(|key, _| !TRACKING.iter().any(|word| key.contains(word)));
        map
    };
    json!({"labels": filtered(&metadata["labels"]), "annotations": filtered(&metadata["annotations"])})
}

fn pick(object: &Value, keys: &[&str]) -> Value {
    let present = keys
        .iter()
        .filter_map(|key| Some((*key, object.get(key)?.clone())));
    Value::from_iter(present)
}

fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}
