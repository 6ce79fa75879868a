//! Explains why the cluster has no leader. The operator publishes that finding in a ConfigMap, so
//! it can be read while no server answers.

use berth_disks::published::{CONFIG_MAP, WAITING};
use clap::ArgMatches;
use serde_json::Value;

use super::node::Node;
use super::plugin;
use super::server_pod::{namespace, servers};
use berthctl_common::error::Error;
use berthctl_common::kubernetes::json::{condition, items, name, text};
use berthctl_common::kubernetes::kubectl::Kubectl;

const OPERATORS: &str =
    "--selector=app.kubernetes.io/name=berth,app.kubernetes.io/component=operator";

/// Explains why `kubectl berth status` or `check` found no leader, based on what Kubernetes shows.
///
/// Returns `None` if Kubernetes shows no cause, or if the user may not read Berth's objects. The
/// caller then prints the command's own error.
pub fn explain(matches: &ArgMatches) -> Option<Error> {
    let asks_for_health = matches!(matches.subcommand_name(), Some("status" | "check"));
    let asks_this_cluster = plugin::is_plugin()
        && plugin::needs_port_forward(matches)
        && matches.value_source("context").is_none();
    if !asks_for_health || !asks_this_cluster {
        return None;
    }
    let kubectl = Kubectl::new(None);
    let is_ready = |pod: &Value| condition(pod, "Ready") == "True";
    // A StatefulSet that is scaled to zero has no pods, so it shows the namespace itself.
    let objects = servers(&kubectl)
        .or_else(|_| kubectl.find("statefulsets", "berth", None))
        .ok()?;
    // A server is Ready only while it has a leader, so there is nothing to explain then.
    if objects.iter().any(is_ready) {
        return None;
    }
    let namespace = namespace(objects.first()?);
    let operators = kubectl
        .json(&["get", "pods", "--namespace", namespace, OPERATORS])
        .ok()?;
    if !items(&operators["items"]).any(is_ready) {
        return Some(without_operator(
            &kubectl,
            namespace,
            items(&operators["items"]).next(),
        ));
    }
    let published = kubectl
        .json(&["get", "configmap", CONFIG_MAP, "--namespace", namespace])
        .ok()?;
    let finding = text(&published["data"][WAITING]);
    (!finding.is_empty()).then(|| Error::with_remedy("there is no leader", finding))
}

/// Explains why no operator runs. Its last finding is not shown, because that may be out of date.
fn without_operator(kubectl: &Kubectl, namespace: &str, pod: Option<&Value>) -> Error {
    let nodes = Node::list(kubectl).unwrap_or_default();
    let reachable = Vec::from_iter(nodes.iter().filter(|node| node.is_reachable));
    let remedy = match (pod, reachable.first()) {
        (_, None) => "no node answers; bring one back, or add one".to_owned(),
        (_, Some(node)) if reachable.iter().all(|own| own.is_cordoned) => {
            format!(
                "every node that answers is cordoned; run `kubectl uncordon {}`",
                node.name
            )
        }
        (Some(pod), _) => format!(
            "see `kubectl --namespace {namespace} describe pod {}`",
            name(pod)
        ),
        (None, _) => {
            format!("see `kubectl --namespace {namespace} describe deployment berth-operator`")
        }
    };
    Error::with_remedy(
        "there is no leader, and no operator runs that could bring the servers back",
        remedy,
    )
}
