//! Reads the StatefulSet of Berth's servers, its pods and the nodes, and stops and starts the
//! servers.

use std::time::{Duration, UNIX_EPOCH};

use berth_conventions::output::note;
use berth_conventions::rebuild::{PROGRESS, PROGRESS_MAX_AGE_S};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{AGAIN, StepStatus, lock, task, wait};
use crate::kubernetes::node::Node;
use berthctl_common::error::Error;
use berthctl_common::kubernetes::json::{condition, items, name, text};
use berthctl_common::kubernetes::kubectl::Kubectl;

const SELECTOR: &str = "--selector=app.kubernetes.io/name=berth,app.kubernetes.io/component=server";
const MANAGER: &str = "berth-rebuild";

/// How far a restore or recovery has progressed. It is stored on the StatefulSet, so that an
/// interrupted run can be resumed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Progress {
    /// The servers are stopped, and their PersistentVolumeClaims may already have been deleted.
    Stopped {
        /// The volume or directory that `recover` has chosen as the source of the data.
        survivor: Option<String>,
    },
    /// The new cluster's data has been written for the first server, which may already have served
    /// requests.
    Starting,
}

#[derive(Serialize, Deserialize)]
struct Record {
    replicas: u64,
    progress: Progress,
    /// The time at which this record was written, in seconds since 1970.
    written_s: u64,
}

impl Record {
    /// Returns true if this progress record still applies. The record stops applying when it is
    /// older than `PROGRESS_MAX_AGE_S` and the StatefulSet is back at its full size. A user has
    /// then probably finished that run by hand, and the record would mislead a later run.
    fn is_current(&self, scaled_to: u64) -> bool {
        scaled_to < self.replicas || now_s() < self.written_s + PROGRESS_MAX_AGE_S
    }
}

fn now_s() -> u64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_secs()
}

/// The state of Berth's servers in Kubernetes, as it was when the command started.
pub struct Servers {
    pub kubectl: Kubectl,
    pub context: Option<String>,
    pub namespace: String,
    pub stateful_set: Value,
    /// The number of servers that should be running when the command finishes.
    pub replicas: u64,
    /// The progress of an earlier run that was interrupted, if any.
    pub progress: Option<Progress>,
    pub pods: Vec<Value>,
    pub nodes: Vec<Node>,
    pub timeout: Duration,
}

impl Servers {
    pub fn find(
        context: Option<String>,
        namespace: Option<&str>,
        timeout: Duration,
    ) -> Result<Self, Error> {
        let kubectl = Kubectl::new(context.clone());
        let stateful_set = stateful_set(&kubectl, namespace)?;
        let record = text(&stateful_set["metadata"]["annotations"][PROGRESS]);
        let record: Option<Record> = serde_json::from_str(record).ok();
        let scaled_to = stateful_set["spec"]["replicas"]
            .as_u64()
            .unwrap_or_default();
        let record = record.filter(|record| record.is_current(scaled_to));
        let replicas = record
            .as_ref()
            .map_or(0, |record| record.replicas)
            .max(scaled_to);
        if replicas == 0 {
            return Err(Error::with_remedy(
                "the StatefulSet berth is scaled to zero, so the number of servers is unknown",
                "scale it to the Helm value `replicas` with `kubectl scale`, and run this command again",
            ));
        }
        let mut servers = Self {
            namespace: text(&stateful_set["metadata"]["namespace"]).into(),
            progress: record.map(|record| record.progress),
            nodes: Node::list(&kubectl)?,
            pods: Vec::new(),
            kubectl,
            context,
            stateful_set,
            replicas,
            timeout,
        };
        servers.pods = servers.list(&["pods", SELECTOR])?;
        Ok(servers)
    }

    /// Runs kubectl in the servers' namespace, and returns its output.
    pub fn run(&self, arguments: &[&str]) -> Result<Vec<u8>, Error> {
        self.kubectl
            .run(&[arguments, &["--namespace", &self.namespace]].concat())
    }

    /// Runs `kubectl get` in the servers' namespace, and returns the listed objects.
    pub fn list(&self, arguments: &[&str]) -> Result<Vec<Value>, Error> {
        let arguments = [&["get"], arguments, &["--namespace", &self.namespace]].concat();
        Ok(items(&self.kubectl.json(&arguments)?["items"])
            .cloned()
            .collect())
    }

    /// Returns the object with this kind and name, or `None` if it does not exist.
    pub fn get(&self, kind: &str, name: &str) -> Result<Option<Value>, Error> {
        let selector = format!("--field-selector=metadata.name={name}");
        Ok(self.list(&[kind, &selector])?.pop())
    }

    pub fn patch(&self, kind: &str, name: &str, patch: &Value) -> Result<(), Error> {
        self.run(&[
            "patch",
            kind,
            name,
            "--type=merge",
            "--field-manager",
            MANAGER,
            "--patch",
            &patch.to_string(),
        ])?;
        Ok(())
    }

    /// Returns the value of an environment variable in the servers' pod template.
    pub fn variable(&self, name: &str) -> Option<&str> {
        let server = &self.stateful_set["spec"]["template"]["spec"]["containers"][0];
        let variable = items(&server["env"]).find(|variable| variable["name"] == name)?;
        Some(text(&variable["value"]))
    }

    /// Returns true if the servers have a leader. A server's pod is only Ready while it can reach
    /// one.
    pub fn have_leader(&self) -> bool {
        self.pods.iter().any(is_ready)
    }

    /// Fails if any server is on an unreachable or cordoned node. A server on an unreachable node
    /// cannot be stopped, and may still assign addresses. A server on a cordoned node could not be
    /// started again.
    pub fn check_stoppable(&self) -> Result<(), Error> {
        for pod in &self.pods {
            let hosts_pod = |node: &&Node| node.name == pod["spec"]["nodeName"];
            let node = self.nodes.iter().find(hosts_pod);
            if let Some(node) = node.filter(|node| node.is_reachable && node.is_cordoned) {
                return Err(Error::with_remedy(
                    format!(
                        "cannot read the data of server {}, because its node {} is cordoned",
                        name(pod),
                        node.name
                    ),
                    format!("run `kubectl uncordon {}`; {AGAIN}", node.name),
                ));
            }
            if let Some(node) = node.filter(|node| !node.is_reachable) {
                return Err(Error::with_remedy(
                    format!(
                        "cannot stop the server {}: its node {} is unreachable, so it may still be running",
                        name(pod),
                        node.name
                    ),
                    format!(
                        "bring the node back, or shut it down permanently and run `kubectl delete node {}`; {AGAIN}",
                        node.name
                    ),
                ));
            }
        }
        Ok(())
    }

    /// Creates a ConfigMap that stops servers with empty volumes from forming a new cluster. They
    /// wait to join the first server instead. The operator creates the same ConfigMap, but only
    /// after it has seen a leader, so it may not exist yet.
    pub fn forbid_bootstrap(&self) -> Result<(), Error> {
        if self.get("configmaps", "berth-cluster")?.is_some() {
            return Ok(());
        }
        self.kubectl.create(&json!({
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": {"name": "berth-cluster", "namespace": self.namespace},
            "data": {"BERTH_INITIAL_CLUSTER_STATE": "existing"},
        }))
    }

    /// Scales the StatefulSet to `to` replicas, and records `progress` in the same patch. If
    /// `progress` is `None`, the run is finished and its lock is released.
    pub fn scale(&self, to: u64, progress: Option<Progress>) -> Result<(), Error> {
        let replicas = self.replicas;
        let is_end = progress.is_none();
        let record = progress.map(|progress| {
            json!(Record {
                replicas,
                progress,
                written_s: now_s()
            })
            .to_string()
        });
        let patch =
            json!({"metadata": {"annotations": {PROGRESS: record}}, "spec": {"replicas": to}});
        self.patch("statefulset", "berth", &patch)?;
        if is_end {
            lock::release(self)?;
        }
        if is_end
            && self
                .remove_field_manager()
                .or_else(|_| self.remove_field_manager())
                .is_err()
        {
            note(
                "cannot remove berthctl's field manager from the StatefulSet berth; a later `helm upgrade` that changes `replicas` will \
                 need --force-conflicts",
            );
        }
        Ok(())
    }

    /// Removes berthctl's field manager from the StatefulSet. Otherwise Helm's server-side apply
    /// would later refuse to change the replica count.
    ///
    /// The patch identifies the manager by its position in the list. It fails if a concurrent
    /// status update reorders that list.
    fn remove_field_manager(&self) -> Result<(), Error> {
        let get = [
            "statefulsets",
            "--field-selector=metadata.name=berth",
            "--show-managed-fields",
        ];
        let found = self.list(&get)?.pop().unwrap_or_default();
        let mut managers = items(&found["metadata"]["managedFields"]);
        let Some(at) = managers.position(|entry| entry["manager"] == MANAGER) else {
            return Ok(());
        };
        let path = format!("/metadata/managedFields/{at}");
        let patch = json!([
            {"op": "test", "path": format!("{path}/manager"), "value": MANAGER},
            {"op": "remove", "path": path},
        ]);
        self.run(&[
            "patch",
            "statefulset",
            "berth",
            "--type=json",
            "--patch",
            &patch.to_string(),
        ])?;
        Ok(())
    }

    /// Takes the rebuild lock and stops the servers. Returns once all server pods, and any helper
    /// pods left by an interrupted run, have terminated.
    pub fn stop(&self, survivor: Option<String>) -> Result<(), Error> {
        lock::take(self)?;
        note("stopping the servers");
        self.scale(0, Some(Progress::Stopped { survivor }))?;
        self.run(&["delete", "pods", task::SELECTOR, "--wait=false"])?;
        for selector in [SELECTOR, task::SELECTOR] {
            wait(self.timeout, || {
                Ok(match self.list(&["pods", selector])?.first() {
                    Some(pod) => {
                        StepStatus::Waiting(format!("the pod {} has not terminated", name(pod)))
                    }
                    None => StepStatus::Done(()),
                })
            })?;
        }
        Ok(())
    }

    /// Starts the servers one at a time. The first server can only run on the node that holds its
    /// volume, and another server must not take that node first.
    pub fn start(&self) -> Result<(), Error> {
        for number in 0..self.replicas {
            let pod = format!("berth-{number}");
            if self.get("pods", &pod)?.is_none() {
                // Never reduce the replica count here, because stopping a server that is already
                // running could cost the new cluster its majority.
                let now = self.get("statefulsets", "berth")?.unwrap_or_default();
                let now = now["spec"]["replicas"].as_u64().unwrap_or_default();
                self.scale(now.max(number + 1), Some(Progress::Starting))?;
            }
            note(&format!("starting {pod}"));
            wait(self.timeout, || {
                Ok(match self.get("pods", &pod)? {
                    Some(found) if is_ready(&found) => StepStatus::Done(()),
                    // If a server other than the first cannot be scheduled, do not wait for it. The
                    // first server is a working cluster by itself. The user's pods should not have
                    // to wait until new machines are added.
                    Some(found) if number > 0 && condition(&found, "PodScheduled") == "False" => {
                        note(&format!(
                            "{pod} cannot be scheduled yet, and will join the cluster once it has a node: {}",
                            obstacle(&found)
                        ));
                        StepStatus::Done(())
                    }
                    Some(found) => {
                        StepStatus::Waiting(format!("{pod} is not ready: {}", obstacle(&found)))
                    }
                    None => StepStatus::Waiting(format!(
                        "the pod {pod} was not created; check the events in Berth's namespace"
                    )),
                })
            })?;
        }
        self.scale(self.replicas, None)
    }
}

fn stateful_set(kubectl: &Kubectl, namespace: Option<&str>) -> Result<Value, Error> {
    match &kubectl.find("statefulsets", "berth", namespace)?[..] {
        [only] => Ok(only.clone()),
        [] => Err(Error::with_remedy(
            "cannot find the StatefulSet berth",
            "install Berth's Helm chart, or check --context and --namespace. Outside Kubernetes, use `berthctl snapshot restore` or \
             `berthctl recover force`",
        )),
        _ => Err(Error::with_remedy(
            "several namespaces have a StatefulSet named berth",
            "choose one with --namespace",
        )),
    }
}

fn is_ready(pod: &Value) -> bool {
    condition(pod, "Ready") == "True"
}

/// Returns Kubernetes' explanation of why a pod is not running, taken from its status.
pub fn obstacle(pod: &Value) -> String {
    let status = &pod["status"];
    let waiting = &status["containerStatuses"][0]["state"]["waiting"];
    let unscheduled =
        items(&status["conditions"]).find(|condition| condition["type"] == "PodScheduled");
    let messages = [
        unscheduled.map_or("", |condition| text(&condition["message"])),
        text(&status["message"]),
        text(&waiting["message"]),
        text(&waiting["reason"]),
    ];
    let said = messages.into_iter().find(|said| !said.is_empty());
    said.unwrap_or("check the pod's log and events").into()
}
