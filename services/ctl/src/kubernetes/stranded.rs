//! Explains why the cluster has no leader, using information that only Kubernetes has: the state of
//! the servers' nodes, their crashes, and the operator's report on their disks.

use berth_disks::published::{CONFIG_MAP, WAITING};
use clap::ArgMatches;
use serde_json::Value;

use super::node::{HOSTNAME_LABEL, Node};
use super::plugin;
use super::server_pod::{namespace, servers};
use berthctl_common::error::Error;
use berthctl_common::kubernetes::json::{condition, items, name, text};
use berthctl_common::kubernetes::kubectl::Kubectl;

/// Explains why `kubectl berth status` or `check` found no leader, based on what Kubernetes shows.
///
/// Returns `None` if Kubernetes shows no cause, or if the user may not list nodes and volumes. The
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
    let pods = servers(&kubectl).ok()?;
    // If any server is Ready, there is nothing to explain, because a server is only Ready while it
    // has a leader.
    if pods.iter().any(|pod| condition(pod, "Ready") == "True") {
        return None;
    }
    let volumes = kubectl.json(&["get", "persistentvolumes"]).ok()?;
    let nodes = Node::list(&kubectl).ok()?;
    let mut waits = Vec::from_iter(
        pods.iter()
            .filter_map(|pod| why_server_waits(pod, &volumes, &nodes)),
    );
    let namespace = namespace(pods.first()?);
    let published = kubectl
        .json(&["get", "configmap", CONFIG_MAP, "--namespace", namespace])
        .unwrap_or_default();
    let waiting = text(&published["data"][WAITING]);
    if !waiting.is_empty() {
        waits.insert(0, "there is no leader".to_owned());
        return Some(Error::with_remedy(waits.join("; "), waiting));
    }
    if waits.is_empty() {
        let is_running =
            |pod: &Value| pod["status"]["containerStatuses"][0]["state"]["running"].is_object();
        let has_crashed =
            |pod: &Value| pod["status"]["containerStatuses"][0]["restartCount"].as_u64() > Some(0);
        let crashed = pods
            .iter()
            .find(|pod| has_crashed(pod))
            .filter(|_| !pods.iter().any(is_running))?;
        return Some(Error::with_remedy(
            "there is no leader, because the servers keep crashing",
            format!(
                "see `kubectl --namespace {namespace} logs {}`",
                name(crashed)
            ),
        ));
    }
    Some(Error::with_remedy(
        format!("there is no leader: {}", waits.join("; ")),
        format!(
            "the operator rebuilds the cluster by itself once the voters' Nodes have been deleted for two minutes, and explains any wait \
             in RebuildWaiting events: see `kubectl --namespace {namespace} describe statefulset berth`"
        ),
    ))
}

fn why_server_waits(pod: &Value, volumes: &Value, nodes: &[Node]) -> Option<String> {
    let server = name(pod);
    let hostname = volume_hostname(pod, volumes)?;
    let Some(node) = nodes.iter().find(|node| node.hostname == hostname) else {
        return Some(format!("{server} waits for the deleted node {hostname}"));
    };
    let is_unscheduled = text(&pod["spec"]["nodeName"]).is_empty();
    (node.is_cordoned && is_unscheduled).then(|| {
        format!(
            "{server} waits for the cordoned node {0} (`kubectl uncordon {0}` starts it)",
            node.name
        )
    })
}

/// Returns the hostname of the node that stores the server's volume, if it is a local volume.
fn volume_hostname<'a>(pod: &Value, volumes: &'a Value) -> Option<&'a str> {
    let claim = format!("data-{}", name(pod));
    let volume = items(&volumes["items"]).find(|volume| {
        let owner = &volume["spec"]["claimRef"];
        // Require the phase `Bound`, because the server's earlier volumes are retained and refer to
        // the same claim name.
        volume["status"]["phase"] == "Bound"
            && text(&owner["name"]) == claim
            && text(&owner["namespace"]) == namespace(pod)
    })?;
    items(&volume["spec"]["nodeAffinity"]["required"]["nodeSelectorTerms"])
        .flat_map(|term| items(&term["matchExpressions"]))
        .find(|expression| expression["key"] == HOSTNAME_LABEL)
        .and_then(|expression| expression["values"][0].as_str())
}
