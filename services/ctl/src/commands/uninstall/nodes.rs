//! Starts the DaemonSet that removes Berth from the nodes, and waits for the nodes to be clean. It
//! does not wait for a node that is down, or whose pods still use Berth's network.
//!
//! A clean-up pod becomes ready when no pod on its node uses Berth. When the clean-up pod
//! terminates, it removes the node's overlay tunnel. Pods on other nodes might still need that
//! tunnel, so the DaemonSet must stay until all clean-up pods are ready.

use berth_conventions::output::note;
use serde_json::{Value, json};

use super::chart::{CLEAN_UP, Chart};
use super::cluster::{Cluster, SYSTEM, as_list, is_terminating};
use crate::kubernetes::node::Node;
use berthctl_common::error::Error;
use berthctl_common::kubernetes::json::{condition, items, name, text};

/// How far the clean-up of the nodes has come.
#[derive(Debug, PartialEq, Eq)]
pub enum Outcome {
    Clean,
    /// The cluster has neither Berth nor a record of it.
    NothingKnown,
    /// The clean-up DaemonSet in `namespace` cannot finish yet. `in_use` lists the nodes whose pods
    /// still use Berth, and `down` lists the nodes that are unreachable.
    Waiting {
        namespace: String,
        in_use: Vec<String>,
        down: Vec<String>,
    },
}

impl Outcome {
    pub fn describe(&self) -> String {
        let (namespace, in_use, down) = match self {
            Self::Clean => return "Berth is uninstalled, and the nodes are clean.".to_owned(),
            Self::NothingKnown => {
                return "Berth is not installed. To clean the nodes all the same, name its image with --image.".to_owned();
            }
            Self::Waiting {
                namespace,
                in_use,
                down,
            } => (namespace, in_use, down),
        };
        let mut text = "Berth is uninstalled. ".to_owned();
        if !in_use.is_empty() {
            text += &format!(
                "Pods on {} still use its network, and keep it until they end. If the cluster has another pod network, move them \
                 there with `kubectl rollout restart`. ",
                abridged(in_use)
            );
        }
        if !down.is_empty() {
            text += &format!("Bring {} back, or delete such Nodes. ", abridged(down));
        }
        text + &format!(
            "The DaemonSet {namespace}/{CLEAN_UP} then removes the rest from the nodes, and deletes itself. Do not give Berth's \
             subnets to another plugin before that."
        )
    }
}

fn abridged(nodes: &[String]) -> String {
    match nodes {
        [first, second, rest @ ..] if rest.len() > 1 => {
            format!("{first}, {second} and {} more nodes", rest.len())
        }
        _ => nodes.join(", "),
    }
}

/// Cleans the nodes. `was_installed` says whether the agents existed when this command began.
pub fn clean(
    cluster: &Cluster,
    chart: &Chart,
    record: &Value,
    was_installed: bool,
) -> Result<Outcome, Error> {
    let mut working = None;
    for namespace in [cluster.namespace.as_str(), SYSTEM] {
        // Keep an earlier run's DaemonSet if it has a ready pod. Stopping that pod would remove its
        // node's overlay tunnel, which pods on other nodes may still need.
        let earlier = cluster.get_in(namespace, "daemonset", CLEAN_UP)?;
        let has_ready_pod = earlier["status"]["numberReady"].as_u64() > Some(0);
        if has_ready_pod && !was_installed && !is_terminating(&earlier) {
            working = Some(namespace.to_owned());
        } else {
            delete(cluster, namespace)?;
        }
    }
    let image = text(&record["container"]["image"]);
    let namespace = match working {
        Some(namespace) => namespace,
        None => {
            let namespace = choose_namespace(cluster, chart, record)?;
            note(&format!(
                "cleaning the nodes with {image}, in the namespace {namespace}"
            ));
            cluster.apply(&as_list(&chart.clean_up(record, &namespace)))?;
            namespace
        }
    };
    cluster.wait(|| progress(cluster, &namespace))
}

fn delete(cluster: &Cluster, namespace: &str) -> Result<(), Error> {
    let kinds = ["daemonset", "rolebinding", "role", "serviceaccount"];
    cluster.delete(namespace, &kinds.map(|kind| format!("{kind}/{CLEAN_UP}")))
}

/// Chooses the namespace for the clean-up pods. Berth's own namespace is preferred, because it has
/// already admitted the agents' pods and holds the image pull secrets. The alternative is
/// `kube-system`.
pub fn choose_namespace(cluster: &Cluster, chart: &Chart, record: &Value) -> Result<String, Error> {
    let own = &cluster.namespace;
    let found = cluster.get("namespace", own)?;
    let is_active = !found.is_null() && !is_terminating(&found);
    if is_active && admits(cluster, chart, record, own)? {
        return Ok(own.clone());
    }
    if admits(cluster, chart, record, SYSTEM)? {
        return Ok(SYSTEM.to_owned());
    }
    if !is_active {
        cluster.wait(|| {
            let is_gone = cluster.get("namespace", own)?.is_null();
            let missing = || format!("the namespace {own} is still being deleted");
            Ok(is_gone.then_some(()).ok_or_else(missing))
        })?;
        note(&format!(
            "creating the namespace {own} again, because {SYSTEM} refuses the clean-up"
        ));
        let mut metadata = record["namespaceMetadata"].clone();
        metadata["name"] = own.as_str().into();
        cluster.apply(&json!({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata}))?;
    }
    // Use Berth's namespace even if the dry run was refused. The dry run creates the pod as the
    // current user. An admission policy might refuse that, but still let the DaemonSet controller
    // create the same pod.
    Ok(own.clone())
}

/// Asks the API server, in a dry run, whether it would admit the DaemonSet and its pod.
fn admits(
    cluster: &Cluster,
    chart: &Chart,
    record: &Value,
    namespace: &str,
) -> Result<bool, Error> {
    let mut set = chart.daemon_set(record, namespace);
    let mut pod = set["spec"]["template"].clone();
    pod["apiVersion"] = "v1".into();
    pod["kind"] = "Pod".into();
    pod["spec"]["serviceAccountName"] = Value::Null;
    for object in [&mut set, &mut pod] {
        object["metadata"]["name"] = "berth-cleanup-trial".into();
        object["metadata"]["namespace"] = namespace.into();
    }
    let words = [
        "create",
        "--dry-run=server",
        "--validate=false",
        "--filename=-",
    ];
    let output = cluster
        .kubectl
        .output(&words, as_list(&[set, pod]).to_string().as_bytes())?;
    // Accept a quota error in Berth's own namespace. The terminating agent pods may still count
    // against the quota, and will soon be gone.
    let is_full = String::from_utf8_lossy(&output.stderr).contains("exceeded quota");
    Ok(output.status.success() || is_full && namespace == cluster.namespace)
}

/// Lists the pods of one of Berth's components.
pub fn pods(cluster: &Cluster, namespace: &str, component: &str) -> Result<Vec<Value>, Error> {
    let selector =
        format!("--selector=app.kubernetes.io/name=berth,app.kubernetes.io/component={component}");
    cluster.list(namespace, &["pods", &selector])
}

/// Returns the number of nodes that the DaemonSet selects, once its controller has counted them.
pub fn desired_count(set: &Value) -> Option<usize> {
    set["status"]["observedGeneration"].as_u64()?;
    usize::try_from(set["status"]["desiredNumberScheduled"].as_u64()?).ok()
}

fn progress(cluster: &Cluster, namespace: &str) -> Result<Result<Outcome, String>, Error> {
    let set = cluster.get_in(namespace, "daemonset", CLEAN_UP)?;
    let mut pods = pods(cluster, namespace, "cleanup")?;
    let nodes = Node::list(&cluster.kubectl)?;
    let is_down = |pod: &Value| {
        let is_its = |node: &&Node| pod["spec"]["nodeName"] == *node.name;
        nodes
            .iter()
            .find(is_its)
            .is_some_and(|node| !node.is_reachable)
    };
    if set.is_null() {
        // The DaemonSet is gone, but its pods do the last stage of the clean-up while they
        // terminate. Wait for them, except on nodes that are down.
        if let Some(pod) = pods.iter().find(|pod| !is_down(pod)) {
            return Ok(Err(format!(
                "the pod {namespace}/{} is still stopping",
                name(pod)
            )));
        }
        delete(cluster, namespace)?;
        return Ok(Ok(Outcome::Clean));
    }
    pods.retain(|pod| pod["metadata"]["ownerReferences"][0]["uid"] == set["metadata"]["uid"]);
    let has_all_pods = desired_count(&set).is_some_and(|count| pods.len() >= count);
    pods.retain(|pod| condition(pod, "Ready") != "True");
    if has_all_pods && pods.is_empty() {
        // All pods are ready, so delete the DaemonSet. Normally the DaemonSet deletes itself, but
        // one that was created as an Argo CD hook does not.
        cluster.delete(namespace, &[format!("daemonset/{CLEAN_UP}")])?;
        return Ok(Err("the clean-up is finishing".to_owned()));
    }
    let busy = pods
        .iter()
        .find(|pod| !is_down(pod) && !waits_for_pods(pod));
    if busy.is_some() || !has_all_pods {
        return Ok(Err(obstacle(cluster, &set, busy)?));
    }
    let (down, in_use): (Vec<&Value>, Vec<&Value>) = pods.iter().partition(|pod| is_down(pod));
    let node_of = |pod: &Value| text(&pod["spec"]["nodeName"]).to_owned();
    Ok(Ok(Outcome::Waiting {
        namespace: namespace.to_owned(),
        in_use: in_use.into_iter().map(node_of).collect(),
        down: down.into_iter().map(node_of).collect(),
    }))
}

/// Returns true if this clean-up pod is waiting for other pods on its node that still use Berth.
/// The init container `start` reports the number of such pods in its termination message.
fn waits_for_pods(pod: &Value) -> bool {
    let state = |container: &str| {
        let mut all = items(&pod["status"]["initContainerStatuses"]);
        all.find(|status| status["name"] == container)
            .map_or(&Value::Null, |status| &status["state"])
    };
    let count = text(&state("start")["terminated"]["message"]).parse::<usize>();
    count.is_ok_and(|count| count > 0) && state("wait")["running"].is_object()
}

/// Explains why a DaemonSet has not finished. `pod` is one of its pods that is not ready, if any.
pub fn obstacle(cluster: &Cluster, set: &Value, pod: Option<&Value>) -> Result<String, Error> {
    let namespace = text(&set["metadata"]["namespace"]);
    if let Some(pod) = pod {
        let waiting = items(&pod["status"]["initContainerStatuses"])
            .find_map(|status| status["state"]["waiting"]["message"].as_str());
        let reason = waiting.unwrap_or("see its events and logs");
        return Ok(format!(
            "the pod {namespace}/{} is not ready: {reason}",
            name(pod)
        ));
    }
    let uid = text(&set["metadata"]["uid"]);
    let selector = format!("--field-selector=involvedObject.uid={uid},reason=FailedCreate");
    let events = cluster.list(namespace, &["events", &selector])?;
    let reason = events
        .last()
        .map_or("see its events", |event| text(&event["message"]));
    Ok(format!(
        "the DaemonSet {namespace}/{} lacks pods: {reason}",
        name(set)
    ))
}
