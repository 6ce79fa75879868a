//! Lists the objects of Berth's Helm chart. One of them is a DaemonSet that removes Berth from the
//! nodes (the clean-up). This module adapts that DaemonSet to the installation that is being
//! removed.
//!
//! `cargo xtask regenerate` renders `chart.json` from the Helm chart. So this command and the hooks
//! of `helm uninstall` share one definition of the clean-up.

use serde::Deserialize;
use serde_json::{Value, json};

use berthctl_common::error::Error;
use berthctl_common::kubernetes::json::text;

/// The name of the clean-up's DaemonSet, ServiceAccount, Role and RoleBinding.
pub const CLEAN_UP: &str = "berth-cleanup";

#[derive(Deserialize)]
pub struct Chart {
    /// The objects that `helm uninstall` deletes, as `KIND.GROUP/NAME`. In a name, `*` stands for
    /// the release and `$` for the namespace.
    pub deleted: Vec<String>,
    /// The objects that `helm uninstall` keeps, in the same format as `deleted`.
    pub kept: Vec<String>,
    /// The clean-up's objects, as Helm renders them with the default values. The DaemonSet is last.
    clean_up: Vec<Value>,
}

impl Chart {
    pub fn load() -> Result<Self, Error> {
        serde_json::from_str(include_str!("chart.json")).map_err(Error::Json)
    }

    /// Returns the objects that run the node clean-up in `namespace`.
    ///
    /// They inherit the agents' labels, annotations and pod settings from `record`, because an
    /// admission policy, a quota or the scheduler may require those settings.
    pub fn clean_up(&self, record: &Value, namespace: &str) -> Vec<Value> {
        let mut objects = self.clean_up.clone();
        for object in &mut objects {
            object["metadata"]["namespace"] = namespace.into();
            inherit(&mut object["metadata"], &record["metadata"]);
            match text(&object["kind"]) {
                "RoleBinding" => object["subjects"][0]["namespace"] = namespace.into(),
                "DaemonSet" => adapt_pod(&mut object["spec"]["template"], record),
                _ => {}
            }
        }
        objects
    }

    /// Returns only the DaemonSet of [`Self::clean_up`].
    pub fn daemon_set(&self, record: &Value, namespace: &str) -> Value {
        self.clean_up(record, namespace).pop().unwrap_or_default()
    }
}

/// Copies labels and annotations from `source` to `metadata`, without overwriting existing ones.
/// Then sets the component label to `cleanup`.
fn inherit(metadata: &mut Value, source: &Value) {
    for part in ["labels", "annotations"] {
        for (key, value) in entries(&source[part]) {
            if metadata[part][key].is_null() {
                metadata[part][key] = value.clone();
            }
        }
    }
    metadata["labels"]["app.kubernetes.io/component"] = "cleanup".into();
}

fn adapt_pod(template: &mut Value, record: &Value) {
    inherit(&mut template["metadata"], &record["podMetadata"]);
    let pod = &mut template["spec"];
    for (key, value) in entries(&record["pod"]) {
        pod[key] = value.clone();
    }
    // Run as root explicitly, because the image's default user is not root. The pod security
    // context that we copied from the agents sets no user. The agents set their user on each
    // container instead.
    pod["securityContext"]["runAsUser"] = 0.into();
    let variables = variables(&record["variables"]);
    for list in ["initContainers", "containers"] {
        for container in pod[list].as_array_mut().into_iter().flatten() {
            for (key, value) in entries(&record["container"]) {
                container[key] = value.clone();
            }
            let mut all = container["env"].as_array().cloned().unwrap_or_default();
            all.retain(|old| variables.iter().all(|new| new["name"] != old["name"]));
            all.extend(variables.iter().cloned());
            container["env"] = all.into();
        }
    }
}

/// Builds the clean-up containers' environment variables from the agents' environment variables.
fn variables(agents: &Value) -> Vec<Value> {
    let copied = [
        "KUBERNETES_SERVICE_HOST",
        "KUBERNETES_SERVICE_PORT",
        "BERTH_CNI_BIN_DIR",
    ];
    let present = copied.into_iter().filter(|name| agents[name].is_string());
    let mut all = Vec::from_iter(present.map(|name| json!({"name": name, "value": agents[name]})));
    if let Some((_, file)) = text(&agents["BERTH_CONFLIST"]).rsplit_once('/') {
        let folder = agents["BERTH_CNI_CONF_DIR"].as_str();
        let folder = folder.unwrap_or(berth_conventions::conf_dir::CONF_DIR);
        all.push(json!({"name": "BERTH_AGENT_CONFLIST", "value": format!("{folder}/{file}")}));
    }
    all
}

fn entries(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}
