//! Explains why Berth's servers have no leader. The operator publishes its diagnosis in a
//! ConfigMap, so berthctl can read it even when no server responds.

use berth_conventions::output::note;
use berth_disks::published::{CONFIG_MAP, WAITING};
use clap::ArgMatches;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{ConfigMap, Pod};

use super::node::Node;
use super::pod::{is_ready, name, namespace};
use super::server_pod::servers;
use super::{plugin, stateful_set};
use berthctl_common::error::Error;
use berthctl_common::kubernetes::kubectl::Kubectl;

const OPERATORS: &str =
    "--selector=app.kubernetes.io/name=berth,app.kubernetes.io/component=operator";
/// The operators' Lease counts as abandoned if it was not renewed for this long. It is normally
/// renewed every two seconds. The limit is much longer, because this machine's clock might differ
/// from the operator's.
const ABANDONED_AFTER: SignedDuration = SignedDuration::from_mins(1);

/// Explains why `kubectl berth status` or `check` found no leader, based on what Kubernetes shows.
///
/// Returns `None` if Kubernetes shows no cause, or if the user may not read Berth's objects. The
/// caller then prints the command's own error. In any case, this prints a note if the operator runs
/// but seems unable to reach Kubernetes.
pub fn explain(matches: &ArgMatches) -> Option<Error> {
    let asks_for_health = matches!(matches.subcommand_name(), Some("status" | "check"));
    let asks_this_cluster = plugin::is_plugin()
        && plugin::needs_port_forward(matches)
        && matches.value_source("context").is_none();
    if !asks_for_health || !asks_this_cluster {
        return None;
    }
    let kubectl = Kubectl::new(None);
    // Find Berth's namespace from the server pods. If there are none, for example because their
    // StatefulSet is scaled to zero, use the StatefulSet instead.
    let pods = servers(&kubectl).unwrap_or_default();
    let namespace = &match pods.first() {
        Some(pod) => namespace(pod).to_owned(),
        None => {
            stateful_set::find(&kubectl, None)
                .ok()?
                .metadata
                .namespace?
        }
    };
    let operators: Vec<Pod> = kubectl.list(namespace, "pods", &[OPERATORS]).ok()?;
    let has_operator = operators.iter().any(is_ready);
    if has_operator && is_lease_abandoned(&kubectl, namespace) {
        note(&format!(
            "the operator runs, but does not renew its Lease in Kubernetes; see `kubectl --namespace {namespace} logs \
             deployment/berth-operator`. If it cannot connect and the cluster has no kube-proxy, set the Helm values apiServer.host and \
             apiServer.port to the address that the kubelets use"
        ));
    }
    // A server pod is Ready only while the servers have a leader. So if any pod is Ready, there is
    // nothing to explain.
    if pods.iter().any(is_ready) {
        return None;
    }
    if !has_operator {
        return Some(without_operator(&kubectl, namespace, operators.first()));
    }
    let published: ConfigMap = kubectl.get(namespace, "configmap", CONFIG_MAP).ok()??;
    let finding = published.data?.remove(WAITING)?;
    (!finding.is_empty()).then(|| Error::with_remedy("there is no leader", finding))
}

/// Returns true if the operators' Lease is missing, or was not renewed for a long time. Returns
/// false if the Lease cannot be read.
fn is_lease_abandoned(kubectl: &Kubectl, namespace: &str) -> bool {
    let by_name = "--field-selector=metadata.name=berth-operator";
    let Ok(mut leases) = kubectl.list::<Lease>(namespace, "leases", &[by_name]) else {
        return false;
    };
    let renewed = leases
        .pop()
        .and_then(|lease| Some(lease.spec?.renew_time?.0));
    renewed.is_none_or(|renewed| Timestamp::now().duration_since(renewed) > ABANDONED_AFTER)
}

/// Explains why no operator pod is running. The operator's last diagnosis of the servers is not
/// shown, because it may be out of date.
fn without_operator(kubectl: &Kubectl, namespace: &str, pod: Option<&Pod>) -> Error {
    let nodes = Node::list(kubectl).unwrap_or_default();
    let reachable = Vec::from_iter(nodes.iter().filter(|node| node.is_reachable));
    let remedy = match (pod, reachable.first()) {
        (_, None) => "no node answers; bring one back, or add one".to_owned(),
        (_, Some(node)) if reachable.iter().all(|node| node.is_cordoned) => {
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
