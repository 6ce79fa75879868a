//! Runs an offline `berthd` command in a helper pod. The pod is derived from the servers' pod
//! template, so it has the same image, permissions and access to backups.
//!
//! The helper pod uses the host network, because ordinary pods cannot get addresses while the
//! servers are down.

use std::time::Duration;

use serde_json::{Value, json};

use super::servers::{Servers, obstacle};
use super::{StepStatus, wait};
use crate::kubernetes::node::HOSTNAME_LABEL;
use berthctl_common::error::Error;
use berthctl_common::kubernetes::json::{items, text};

pub const SELECTOR: &str = "--selector=berth.io/task=rebuild";
pub const OLD_DATA: &str = "/berth/old";
pub const NEW_DATA: &str = "/berth/new";
/// The longest time for which a helper pod may run. It is generous, because replaying a long
/// history takes minutes.
const RUN_TIMEOUT: Duration = Duration::from_secs(2 * 3_600);

/// The result of a `berthd` command: its JSON output, or its error message.
pub type Outcome = Result<Value, String>;

#[derive(Default)]
pub struct Task {
    pub arguments: Vec<String>,
    /// The hostname label of the node on which the pod must run. If `None`, it can run on any node
    /// that a server may use.
    pub node: Option<String>,
    /// The Kubernetes volume source to mount at [`OLD_DATA`], which holds the surviving data.
    pub old_volume: Option<Value>,
    /// The name of the PersistentVolumeClaim to mount at [`NEW_DATA`], which receives the new
    /// cluster's data.
    pub new_claim: Option<String>,
}

impl Task {
    /// Runs the task in a new pod and waits for it to finish.
    ///
    /// The inner `Err` is an error that `berthd` reported. The outer `Err` means that Kubernetes
    /// could not run the pod, so we have learned nothing about the data.
    pub fn run(&self, servers: &Servers) -> Result<Outcome, Error> {
        let id: String = berth_client::request_id().chars().rev().take(8).collect();
        let name = format!("berth-rebuild-{id}");
        let template = &servers.stateful_set["spec"]["template"];
        // Copy the server pods' labels, because an admission policy may require labels that the
        // user has added. Remove the name and component labels, or this pod would be selected as a
        // server.
        let mut labels = template["metadata"]["labels"]
            .as_object()
            .cloned()
            .unwrap_or_default();
        labels.remove("app.kubernetes.io/name");
        labels.remove("app.kubernetes.io/component");
        labels.insert("berth.io/task".into(), "rebuild".into());
        servers.kubectl.create(&json!({
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": {"name": name, "namespace": servers.namespace, "labels": labels},
            "spec": self.spec(template["spec"].clone()),
        }))?;
        let outcome = outcome(servers, &name);
        // Ignore a failure to delete the pod, because the next run deletes any leftover helper
        // pods.
        drop(servers.run(&["delete", "pod", &name, "--wait=false"]));
        outcome
    }

    fn spec(&self, mut spec: Value) -> Value {
        let server = &spec["containers"][0];
        let without = |list: &Value, is_dropped: &dyn Fn(&Value) -> bool| -> Vec<Value> {
            items(list)
                .filter(|item| !is_dropped(item))
                .cloned()
                .collect()
        };
        // Drop the server's `BERTH_` variables. Keep the others, which configure S3 or were added
        // by the user.
        let env = without(&server["env"], &|variable| {
            text(&variable["name"]).starts_with("BERTH_")
        });
        let is_own =
            |volume: &Value| ["data", "berth-volumes", "tls"].contains(&text(&volume["name"]));
        let mut mounts = without(&server["volumeMounts"], &is_own);
        let mut volumes = without(&spec["volumes"], &is_own);
        let claim = |name: &String| json!({"persistentVolumeClaim": {"claimName": name}});
        for (name, path, volume) in [
            ("rebuild-old", OLD_DATA, self.old_volume.clone()),
            ("rebuild-new", NEW_DATA, self.new_claim.as_ref().map(claim)),
            (
                "rebuild-download",
                "/berth/download",
                Some(json!({"emptyDir": {}})),
            ),
        ] {
            if let Some(mut volume) = volume {
                volume["name"] = name.into();
                volumes.push(volume);
                mounts.push(json!({"name": name, "mountPath": path}));
            }
        }
        let env = [
            env,
            vec![json!({"name": "TMPDIR", "value": "/berth/download"})],
        ]
        .concat();
        let arguments = [&self.arguments[..], &["--output=json".to_owned()]].concat();
        let mut container = json!({"name": "berthd", "command": ["berthd"], "args": arguments, "env": env, "volumeMounts": mounts});
        for key in ["image", "imagePullPolicy", "securityContext", "resources"] {
            container[key] = server[key].clone();
        }
        let tolerations = without(&spec["tolerations"], &|toleration| {
            toleration["key"] == "node.kubernetes.io/unreachable"
        });
        spec["containers"] = json!([container]);
        spec["initContainers"] = Value::Null;
        spec["volumes"] = volumes.into();
        spec["tolerations"] = tolerations.into();
        spec["restartPolicy"] = "Never".into();
        spec["terminationGracePeriodSeconds"] = 1.into();
        spec["enableServiceLinks"] = false.into();
        // Remove the servers' spreading rules, because the helper pod may run on the same node as a
        // server.
        spec["affinity"]["podAntiAffinity"] = Value::Null;
        spec["topologySpreadConstraints"] = Value::Null;
        if let Some(node) = &self.node {
            spec["nodeSelector"][HOSTNAME_LABEL] = node.as_str().into();
        }
        spec
    }
}

fn outcome(servers: &Servers, name: &str) -> Result<Outcome, Error> {
    let after = |phases: &[&str], timeout| {
        wait(timeout, || {
            let pod = servers.get("pods", name)?.ok_or_else(|| {
                Error::with_remedy(
                    format!("the helper pod {name} was deleted before it finished"),
                    "run this command again",
                )
            })?;
            Ok(if phases.contains(&text(&pod["status"]["phase"])) {
                StepStatus::Waiting(format!(
                    "the helper pod {name} has not finished: {}",
                    obstacle(&pod)
                ))
            } else {
                StepStatus::Done(pod)
            })
        })
    };
    after(&["Pending"], servers.timeout)?;
    let pod = after(&["Running", "Unknown"], RUN_TIMEOUT)?;
    let ended = &pod["status"]["containerStatuses"][0]["state"]["terminated"];
    let log = || {
        let log = servers.run(&["logs", name])?;
        Ok::<_, Error>(String::from_utf8_lossy(&log).trim().to_owned())
    };
    match ended["exitCode"].as_i64() {
        Some(0) => Ok(Ok(serde_json::from_str(&log()?).map_err(Error::Json)?)),
        Some(1) => Ok(Err(log()?.trim_start_matches("berthd: ").into())),
        _ => Err(Error::with_remedy(
            format!(
                "the helper pod {name} failed: {} {}",
                text(&ended["reason"]),
                log().unwrap_or_else(|_| obstacle(&pod))
            ),
            "check the servers' image and memory limit, and run this command again",
        )),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::Task;

    /// Promise: the pod needs no pod address, has the servers' backups and keys for S3, and neither their ports nor their identity.
    #[test]
    fn the_pod_is_a_server_without_its_identity() {
        let server = json!({
            "hostNetwork": true,
            "affinity": {"podAntiAffinity": {"any": 1}, "nodeAffinity": {"any": 2}},
            "tolerations": [{"key": "node.kubernetes.io/unreachable"}, {"key": "dedicated"}],
            "volumes": [{"name": "tls"}, {"name": "backups"}],
            "containers": [{
                "image": "berth:1",
                "ports": [{"containerPort": 7400}],
                "env": [{"name": "BERTH_NAME"}, {"name": "AWS_REGION"}],
                "volumeMounts": [{"name": "data"}, {"name": "tls"}, {"name": "backups"}],
            }],
        });
        let task = Task {
            node: Some("n1".into()),
            new_claim: Some("data-berth-0".into()),
            ..Task::default()
        };
        let spec = task.spec(server);
        assert_eq!(spec["hostNetwork"], true);
        let text = spec.to_string();
        for kept in [
            "berth:1",
            "AWS_REGION",
            "backups",
            "dedicated",
            "\"any\":2",
            "data-berth-0",
            "n1",
        ] {
            assert!(text.contains(kept), "{kept} is not in {text}");
        }
        for dropped in [
            "7400",
            "BERTH_NAME",
            "tls",
            "unreachable",
            "\"any\":1",
            "\"data\"",
        ] {
            assert!(!text.contains(dropped), "{dropped} is in {text}");
        }
    }
}
