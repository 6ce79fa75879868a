//! Creates and deletes the connectivity test's temporary namespace, and the pods and Services in
//! it.

use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::cluster::Cluster;
use super::networks::{NAMESPACE, Networks};
use super::paths::{Addresses, Outcome, PORT, Path, Pod};
use super::probe::Failures;
use crate::kubernetes::node::Node;
use berthctl_common::error::Error;
use berthctl_common::kubernetes::json::{address, items, pod_phase, text};
use berthctl_common::kubernetes::kubectl::Kubectl;
use berthctl_common::kubernetes::states::{EventType, PodPhase};
use berthctl_common::variant;

const NAME: &str = "berth-connectivity";
/// The interval between checks of whether the test pods have started.
const POLL_EVERY: Duration = Duration::from_millis(500);
/// The range from which the test's host port is chosen. It lies below both the node port range and
/// the kernel's ephemeral ports.
const HOST_PORTS: std::ops::Range<u16> = 20_000..30_000;
/// The time after which Kubernetes stops the test pods, in case berthctl is killed before it can
/// delete them.
const POD_LIFETIME_SECONDS: u64 = 3_600;

/// Manages the Kubernetes objects that the connectivity test creates.
#[derive(Clone)]
pub struct Workload {
    kubectl: Kubectl,
    pub namespace: String,
    host_port: u16,
}

impl Workload {
    /// Chooses a random namespace name and host port, so that several tests can run at once. If
    /// [`NAMESPACE`] is the only namespace whose pods may opt in to Berth's network, that fixed
    /// name is used instead.
    pub fn new(kubectl: Kubectl, networks: Networks) -> Self {
        let random = blake3::hash(berth_client::request_id().as_bytes());
        let [high, low, ..] = *random.as_bytes();
        Self {
            kubectl,
            namespace: match networks {
                Networks::BothInNamespace => NAMESPACE.to_owned(),
                _ => format!("{NAME}-{}", &random.to_hex()[..8]),
            },
            host_port: HOST_PORTS.start
                + u16::from_be_bytes([high, low]) % (HOST_PORTS.end - HOST_PORTS.start),
        }
    }

    pub fn create_namespace(&self) -> Result<(), Error> {
        if self.namespace == NAMESPACE {
            // Wait for the previous test's namespace to finish terminating. Errors are ignored,
            // because creating the namespace fails anyway if it still exists.
            drop(self.kubectl.run(&[
                "wait",
                "--for=delete",
                "--timeout=60s",
                "namespace",
                NAMESPACE,
            ]));
        }
        self.kubectl.create(&json!({
            "apiVersion": "v1",
            "kind": "Namespace",
            "metadata": {"name": self.namespace, "labels": {
                "app.kubernetes.io/name": NAME,
                // The test pods need the privileged level to use the host network and a host port.
                "pod-security.kubernetes.io/enforce": "privileged",
                "istio-injection": "disabled",
            }},
        }))
    }

    /// Starts deleting the test namespace. Does not wait for completion, because that can take a
    /// long time if the network is broken.
    pub fn delete_namespace(&self) -> Result<(), Error> {
        let delete = [
            "delete",
            "namespace",
            &self.namespace,
            "--ignore-not-found",
            "--wait=false",
        ];
        self.kubectl.run(&delete).map(drop)
    }

    /// Creates the test pods and Services, waits until the pods are running, and returns their
    /// addresses.
    pub fn start(&self, cluster: &Cluster, timeout: Duration) -> Result<Addresses, Error> {
        let agent = &cluster.agents["spec"]["template"]["spec"];
        // Create a ServiceAccount for the pods, because the new namespace's default account may not
        // exist yet.
        let mut objects = vec![self.object("ServiceAccount", NAME, json!({}))];
        objects.extend(self.pull_secrets(&cluster.agents)?);
        for pod in Pod::ALL {
            let Some(node) = pod.node(cluster) else {
                continue;
            };
            let mut object = self.pod(pod, node, agent);
            if cluster.networks.has_both() && !pod.is_on_host() && !pod.is_on_other_network() {
                // Put the pod on Berth's network by requesting a static address. Unlike other
                // annotations, this one needs no subnet name. The value "delete" releases the
                // address when the pod is deleted.
                object["metadata"]["annotations"]["berth.io/static-address"] = json!("delete");
            }
            if pod == Pod::Near {
                object["metadata"]["annotations"]["berth.io/socket-services"] = json!("false");
            }
            objects.push(object);
            objects.extend((!pod.is_on_host()).then(|| self.service(pod)));
        }
        self.kubectl
            .create(&json!({"apiVersion": "v1", "kind": "List", "items": objects}))?;
        let pods = self.running_pods(timeout)?;
        let services = self.get("services")?;
        let mut addresses = Addresses {
            host_port: self.host_port,
            ..Addresses::default()
        };
        for pod in Pod::ALL {
            let named = |list: &Value| {
                items(&list["items"])
                    .find(|item| item["metadata"]["name"] == pod.name())
                    .cloned()
                    .unwrap_or_default()
            };
            let own = named(&pods);
            let service = named(&services);
            let own = items(&own["status"]["podIPs"]).filter_map(|pod_ip| address(&pod_ip["ip"]));
            addresses.pods.insert(pod, own.collect());
            addresses.services.insert(
                pod,
                items(&service["spec"]["clusterIPs"])
                    .filter_map(address)
                    .collect(),
            );
            if let Some(port) = service["spec"]["ports"][0]["nodePort"].as_u64() {
                addresses.node_port = port.try_into().unwrap_or_default();
            }
        }
        Ok(addresses)
    }

    /// Tests `paths` by running the probe client in their source pod, and stores the result in each
    /// path. All paths must start in the same pod.
    pub fn probe(&self, paths: Vec<&mut Path>, timeout: Duration) -> Result<(), Error> {
        let Some(pod) = paths.first().map(|path| path.pod.name()) else {
            return Ok(());
        };
        let probes: Vec<String> = paths
            .iter()
            .map(|path| serde_json::to_string(&path.probe))
            .collect::<Result<_, _>>()
            .map_err(Error::Json)?;
        let timeout = format!("--timeout={}ms", timeout.as_millis());
        let mut command = vec![
            "exec",
            pod,
            "--namespace",
            &self.namespace,
            "--container=probe",
            "--",
        ];
        command.extend(["berthctl", "connectivity-client", "--output=json", &timeout]);
        command.extend(probes.iter().map(String::as_str));
        let answer = serde_json::from_slice::<Failures>(&self.kubectl.run(&command)?).ok();
        let Some(Failures(failures)) = answer.filter(|answer| answer.0.len() == paths.len()) else {
            return Err(Error::with_remedy(
                format!("cannot parse the output of the test pod {pod}"),
                "use the berthctl version that matches the cluster's Berth",
            ));
        };
        for (path, failure) in paths.into_iter().zip(failures) {
            path.result = if failure.is_some() {
                Outcome::Failed
            } else {
                Outcome::Ok
            };
            path.reason = failure;
        }
        Ok(())
    }

    /// Returns copies of the agents' image pull secrets for the test namespace. A missing secret is
    /// skipped, as the kubelet also does.
    fn pull_secrets(&self, agents: &Value) -> Result<Vec<Value>, Error> {
        let namespace = text(&agents["metadata"]["namespace"]);
        let mut copies = Vec::new();
        for secret in items(&agents["spec"]["template"]["spec"]["imagePullSecrets"]) {
            let name = text(&secret["name"]);
            let found = self.kubectl.run(&[
                "get",
                "secret",
                name,
                "--namespace",
                namespace,
                "--ignore-not-found",
                "--output=json",
            ])?;
            if let Ok(found) = serde_json::from_slice::<Value>(&found) {
                copies.push(self.object(
                    "Secret",
                    name,
                    json!({"type": found["type"], "data": found["data"]}),
                ));
            }
        }
        Ok(copies)
    }

    /// Builds the manifest of a test pod. `agent` is the pod spec of the agent DaemonSet, from
    /// which the image settings are copied.
    fn pod(&self, pod: Pod, node: &Node, agent: &Value) -> Value {
        let image = items(&agent["containers"])
            .find(|container| container["name"] == "agent")
            .unwrap_or(&agent["containers"][0]);
        let mut command = vec![
            "berthctl".to_owned(),
            "connectivity-server".to_owned(),
            pod.name().to_owned(),
        ];
        command.extend((!pod.is_on_host()).then(|| format!("--port={PORT}")));
        let ports =
            (pod == Pod::Far).then(|| json!([{"containerPort": PORT, "hostPort": self.host_port}]));
        let spec = json!({
            "nodeName": node.name,
            "hostNetwork": pod.is_on_host(),
            "tolerations": [{"operator": "Exists"}],
            "restartPolicy": "Never",
            "activeDeadlineSeconds": POD_LIFETIME_SECONDS,
            "terminationGracePeriodSeconds": 1,
            "serviceAccountName": NAME,
            "automountServiceAccountToken": false,
            "enableServiceLinks": false,
            "imagePullSecrets": agent["imagePullSecrets"],
            "containers": [{
                "name": "probe",
                "image": image["image"],
                "imagePullPolicy": image["imagePullPolicy"],
                "command": command,
                "ports": ports,
                // Set requests and limits, because a ResourceQuota would reject a container without
                // them.
                "resources": {"requests": {"cpu": "1m", "memory": "8Mi"}, "limits": {"cpu": "500m", "memory": "128Mi"}},
                "terminationMessagePolicy": "FallbackToLogsOnError",
                "securityContext": {
                    "runAsNonRoot": true,
                    "runAsUser": 65532,
                    "allowPrivilegeEscalation": false,
                    "readOnlyRootFilesystem": true,
                    "capabilities": {"drop": ["ALL"]},
                    "seccompProfile": {"type": "RuntimeDefault"},
                },
            }],
        });
        let mut object = self.object("Pod", pod.name(), json!({"spec": spec}));
        object["metadata"]["labels"] = json!({"app": pod.name()});
        object
    }

    fn service(&self, pod: Pod) -> Value {
        let spec = json!({
            "type": if pod == Pod::Far { "NodePort" } else { "ClusterIP" },
            "ipFamilyPolicy": "PreferDualStack",
            "selector": {"app": pod.name()},
            "ports": [{"port": PORT}],
        });
        self.object("Service", pod.name(), json!({"spec": spec}))
    }

    fn object(&self, kind: &str, name: &str, mut body: Value) -> Value {
        body["apiVersion"] = json!("v1");
        body["kind"] = json!(kind);
        body["metadata"] = json!({"name": name, "namespace": self.namespace});
        body
    }

    fn get(&self, kind: &str) -> Result<Value, Error> {
        self.kubectl
            .json(&["get", kind, "--namespace", &self.namespace])
    }

    fn running_pods(&self, timeout: Duration) -> Result<Value, Error> {
        let deadline = Instant::now() + timeout;
        loop {
            let pods = self.get("pods")?;
            if let Some(failed) =
                items(&pods["items"]).find(|pod| pod_phase(pod) == Some(PodPhase::Failed))
            {
                return Err(pod_failed_error(failed));
            }
            let is_up = |pod: &&Value| {
                pod_phase(pod) == Some(PodPhase::Running) && pod["status"]["podIP"].is_string()
            };
            let waiting = items(&pods["items"]).find(|pod| !is_up(pod)).cloned();
            match waiting {
                None => return Ok(pods),
                Some(pod) if Instant::now() >= deadline => return Err(self.not_started(&pod)),
                Some(_) => sleep(POLL_EVERY),
            }
        }
    }

    /// Builds the error for a test pod that has not started in time. The error quotes the pod's
    /// last warning event. The user could not look that event up later, because it is deleted with
    /// the test namespace.
    fn not_started(&self, pod: &Value) -> Error {
        let events = self.get("events").unwrap_or_default();
        let is_pod_warning = |event: &&Value| {
            variant(text(&event["type"])) == Some(EventType::Warning)
                && event["involvedObject"]["name"] == pod["metadata"]["name"]
        };
        let warning = items(&events["items"]).filter(is_pod_warning).last();
        let why = warning.map_or("Kubernetes gives no reason", |event| {
            text(&event["message"])
        });
        Error::with_remedy(
            format!("{} has not started: {why}", describe(pod)),
            "see `kubectl berth check`, or wait longer with --start-timeout",
        )
    }
}

fn pod_failed_error(pod: &Value) -> Error {
    let status = &pod["status"];
    let log = &status["containerStatuses"][0]["state"]["terminated"]["message"];
    let why = log.as_str().unwrap_or(text(&status["message"]));
    Error::with_remedy(
        format!(
            "{} failed: {}",
            describe(pod),
            why.lines().next().unwrap_or_default()
        ),
        "try again, or choose other nodes with --node",
    )
}

fn describe(pod: &Value) -> String {
    format!(
        "the test pod {} on node {}",
        text(&pod["metadata"]["name"]),
        text(&pod["spec"]["nodeName"])
    )
}
