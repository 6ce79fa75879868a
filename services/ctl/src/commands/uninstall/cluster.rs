//! Finds the installation, and runs kubectl for the other steps of an uninstall.

use std::thread;
use std::time::{Duration, Instant};

use berth_conventions::installation::{self, CONFIG_MAP, KEY, SERVER_SERVICES};
use berth_conventions::output::note;
use serde_json::{Value, json};

use super::chart::CLEAN_UP;
use berthctl_common::error::Error;
use berthctl_common::kubernetes::json::items;
use berthctl_common::kubernetes::kubectl::Kubectl;

pub const SYSTEM: &str = "kube-system";
const POLL_EVERY: Duration = Duration::from_secs(1);

pub struct Cluster {
    pub kubectl: Kubectl,
    /// The namespace in which Berth is or was installed.
    pub namespace: String,
    /// The description of this installation (image and pod settings) that was saved in a ConfigMap.
    /// It is `Null` if none was saved for `namespace`.
    stored: Value,
    timeout: Duration,
}

impl Cluster {
    /// Finds the namespace in which Berth is installed.
    ///
    /// This reads only objects that an ordinary user cannot write. Otherwise an attacker could make
    /// us choose a namespace that the attacker controls. The clean-up would then run the attacker's
    /// image on every node.
    pub fn find(kubectl: Kubectl, given: Option<String>, timeout: Duration) -> Result<Self, Error> {
        let mut cluster = Self {
            kubectl,
            namespace: SYSTEM.to_owned(),
            stored: Value::Null,
            timeout,
        };
        let map = cluster.get_in(installation::NAMESPACE, "configmap", CONFIG_MAP)?;
        let stored = map["data"][KEY].as_str().unwrap_or_default();
        let stored: Value = serde_json::from_str(stored).unwrap_or_default();
        let binding = cluster.get("clusterrolebinding", "berth-agent")?;
        let running = binding["subjects"][0]["namespace"].as_str();
        if let (Some(given), Some(running)) = (&given, running)
            && given != running
        {
            return Err(Error::with_remedy(
                format!(
                    "Berth is installed in the namespace {running}, not in {given}; nothing was changed"
                ),
                "leave --namespace out to uninstall it",
            ));
        }
        let found = running.or(stored["namespace"].as_str()).unwrap_or("berth");
        cluster.namespace = given.unwrap_or_else(|| found.to_owned());
        if stored["namespace"] == *cluster.namespace {
            cluster.stored = stored;
        }
        Ok(cluster)
    }

    /// Returns a description of the installation, with its image and pod settings. It is taken from
    /// the first of these sources that exists:
    /// 1. the agents' DaemonSet,
    /// 2. the description that was saved in a ConfigMap,
    /// 3. the clean-up DaemonSet that a failed `helm uninstall` has left behind.
    pub fn record(&self, image: Option<&str>) -> Result<Value, Error> {
        let mut template = self.get("daemonset", "berth-agent")?;
        let mut record = self.stored.clone();
        if template.is_null() && record.is_null() {
            template = self.get("daemonset", CLEAN_UP)?;
        }
        if template.is_null() && record.is_null() {
            template = self.get_in(SYSTEM, "daemonset", CLEAN_UP)?;
        }
        if !template.is_null() || record.is_null() {
            let services = self.get_all("services", &SERVER_SERVICES)?;
            let namespace = self.get("namespace", &self.namespace)?;
            let servers = self.get("statefulset", "berth")?;
            record = installation::describe(&namespace, &template, &servers, &services);
            record["namespace"] = self.namespace.as_str().into();
            // The servers' StatefulSet or Services may have been deleted already. In that case,
            // keep the folders and Services from the saved record.
            for key in ["folders", "services"] {
                if record[key] == json!([]) && self.stored[key].is_array() {
                    record[key] = self.stored[key].clone();
                }
            }
        }
        if let Some(image) = image {
            record["container"]["image"] = image.into();
        }
        Ok(record)
    }

    /// Saves the installation's description in a ConfigMap, for a later run of this command. A
    /// failure is printed, but does not stop the uninstall.
    pub fn store(&self, record: &Value) {
        if record["container"]["image"].is_null() || *record == self.stored {
            return;
        }
        if let Err(error) = self.apply(&installation::config_map(record)) {
            note(&format!(
                "berthctl: {error}; if you run this command again, add --namespace {} --image {}",
                self.namespace, record["container"]["image"]
            ));
        }
    }

    /// Fetches an object that is in Berth's namespace or is cluster-scoped. Returns `Null` if it
    /// does not exist.
    pub fn get(&self, kind: &str, name: &str) -> Result<Value, Error> {
        self.get_in(&self.namespace, kind, name)
    }

    pub fn get_in(&self, namespace: &str, kind: &str, name: &str) -> Result<Value, Error> {
        let words = ["get", kind, name, "--ignore-not-found", "--output=json"];
        let output = self.run_in(namespace, &words)?;
        Ok(serde_json::from_slice(&output).unwrap_or_default())
    }

    fn get_all(&self, kind: &str, names: &[&str]) -> Result<Vec<Value>, Error> {
        let mut all = self.list(&self.namespace, &[kind])?;
        all.retain(|object| names.iter().any(|name| object["metadata"]["name"] == *name));
        Ok(all)
    }

    /// Lists objects with `kubectl get`. `words` holds its arguments: first the resource kinds,
    /// then any options.
    pub fn list(&self, namespace: &str, words: &[&str]) -> Result<Vec<Value>, Error> {
        let words = [&["get", "--namespace", namespace], words].concat();
        Ok(items(&self.kubectl.json(&words)?["items"])
            .cloned()
            .collect())
    }

    /// Deletes `objects`, given as `KIND/NAME`. Ignores missing objects, and does not wait for the
    /// deletion to finish.
    pub fn delete(&self, namespace: &str, objects: &[impl AsRef<str>]) -> Result<(), Error> {
        if !objects.is_empty() {
            let mut words = vec!["delete"];
            words.extend(objects.iter().map(AsRef::as_ref));
            words.extend(["--ignore-not-found", "--wait=false"]);
            self.run_in(namespace, &words)?;
        }
        Ok(())
    }

    pub fn apply(&self, object: &Value) -> Result<(), Error> {
        let options = [
            "--force-conflicts",
            "--field-manager=berthctl",
            "--validate=false",
        ];
        self.kubectl.apply(object, &options)
    }

    pub fn run_in(&self, namespace: &str, words: &[&str]) -> Result<Vec<u8>, Error> {
        self.kubectl
            .run(&[words, &["--namespace", namespace]].concat())
    }

    /// Calls `check` repeatedly until it returns `Ok(Ok(value))`. `Ok(Err(text))` means "not yet",
    /// and `text` is shown if the wait times out. `Err` ends the wait at once.
    pub fn wait<T>(
        &self,
        mut check: impl FnMut() -> Result<Result<T, String>, Error>,
    ) -> Result<T, Error> {
        let began = Instant::now();
        loop {
            match check()? {
                Ok(value) => return Ok(value),
                Err(missing) if began.elapsed() > self.timeout => {
                    let limit = humantime::format_duration(self.timeout);
                    return Err(Error::with_remedy(
                        format!("timed out after {limit}: {missing}"),
                        "fix the cause, name another image with --image, or raise --step-timeout; then run this command again",
                    ));
                }
                Err(_) => thread::sleep(POLL_EVERY),
            }
        }
    }
}

pub fn is_terminating(object: &Value) -> bool {
    !object["metadata"]["deletionTimestamp"].is_null()
}

/// Wraps objects in a list, so that one run of kubectl handles them all.
pub fn as_list(objects: &[Value]) -> Value {
    json!({"apiVersion": "v1", "kind": "List", "items": objects})
}
