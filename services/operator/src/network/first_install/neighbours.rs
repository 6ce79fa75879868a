//! Inspects other projects' DaemonSets to learn about the cluster's existing pod network. This
//! module does no I/O.

use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::{Container, PodSpec};
use kube::ResourceExt;
use serde_json::json;

use crate::terms::ObjectKind;

/// A DaemonSet whose name contains one of these strings belongs to a known pod network. Berth waits
/// for such a DaemonSet to write its CNI configuration, however long that takes.
const NETWORKS: [&str; 11] = [
    "antrea",
    "aws-node",
    "calico-node",
    "canal",
    "flannel",
    "kindnet",
    "kube-ovn",
    "kube-router",
    "ovnkube",
    "terway",
    "weave-net",
];
/// A DaemonSet whose name contains one of these strings belongs to a known add-on. These add-ons
/// write to the CNI configuration folder, but do not provide a pod network themselves.
const ADD_ONS: [&str; 9] = [
    "consul",
    "istio",
    "kuma",
    "linkerd",
    "multus",
    "spiderpool",
    "sriov",
    "whereabouts",
    "ztunnel",
];
/// If an unknown DaemonSet runs for this long without writing a CNI configuration, Berth assumes
/// that it is an add-on and not a pod network.
const NETWORK_STARTS_WITHIN_S: i64 = 120;

fn pod(set: &DaemonSet) -> Option<&PodSpec> {
    set.spec.as_ref()?.template.spec.as_ref()
}

pub fn container<'a>(set: &'a DaemonSet, name: &str) -> Option<&'a Container> {
    pod(set)?
        .containers
        .iter()
        .find(|container| container.name == name)
}

/// Returns true if the DaemonSet might be about to install a pod network. This is called when the
/// nodes have no pod network yet.
///
/// `seconds_without_file` is how long the DaemonSet's pods have run without writing a CNI
/// configuration file, as of the last check of the nodes.
pub fn may_start_network(set: &DaemonSet, seconds_without_file: i64) -> bool {
    let name = set.name_any();
    let is_among = |parts: &[&str]| parts.iter().any(|part| name.contains(part));
    let Some(pod) = pod(set).filter(|_| !is_among(&ADD_ONS)) else {
        return false;
    };
    let volumes = pod.volumes.iter().flatten();
    let mut paths = volumes.filter_map(|volume| Some(&volume.host_path.as_ref()?.path));
    let mounts_folder =
        paths.any(|path| path.contains("cni/net.d") || path.contains("cni-network"));
    if is_among(&NETWORKS)
        && (mounts_folder || name.starts_with("calico-node") || name.starts_with("kube-flannel"))
    {
        return true;
    }
    // Without a pod network, the nodes are not ready. So the DaemonSet's pods can start only if
    // they use the host network and tolerate a node that is not ready.
    let has_no_node = set.status.as_ref().is_some_and(|status| {
        status.observed_generation == set.metadata.generation
            && status.desired_number_scheduled == 0
    });
    let can_start = pod.host_network == Some(true) && !has_no_node;
    mounts_folder && can_start && seconds_without_file < NETWORK_STARTS_WITHIN_S
}

/// Returns the container of Calico's node agent, if the DaemonSet runs it.
fn calico_node(set: &DaemonSet) -> Option<&Container> {
    let first = || {
        pod(set)?
            .containers
            .first()
            .filter(|_| set.name_any() == "calico-node")
    };
    container(set, "calico-node").or_else(first)
}

/// Returns the value of a container's environment variable, or an empty string.
fn variable<'a>(container: &'a Container, name: &str) -> &'a str {
    let mut variables = container.env.iter().flatten();
    let found = variables.find(|variable| variable.name.eq_ignore_ascii_case(name));
    found
        .and_then(|variable| variable.value.as_deref())
        .unwrap_or_default()
}

/// Returns true if the DaemonSet runs Calico, and enables eBPF mode through the environment
/// variable `FELIX_BPFENABLED`.
pub fn is_calico_ebpf(set: &DaemonSet) -> bool {
    calico_node(set).is_some_and(|calico| {
        let value = variable(calico, "FELIX_BPFENABLED").to_ascii_lowercase();
        ["true", "1", "yes", "y", "t"].contains(&value.as_str())
    })
}

/// Checks whether this DaemonSet runs Calico with settings that conflict with Berth. Calico detects
/// each node's address automatically, and could pick the address of Berth's tunnel device by
/// mistake.
///
/// Returns a message with the command that fixes the settings, or `None` if there is no such risk.
pub fn calico_conflict(set: &DaemonSet) -> Option<String> {
    let name = set.name_any();
    let calico = calico_node(set)?;
    let variable = |name: &str| variable(calico, name);
    // Calico runs without a networking backend here, as it does in Canal. It only enforces
    // policies, so it does not matter which node address it detects.
    if variable("CALICO_NETWORKING_BACKEND") == "none" {
        return None;
    }
    let namespace = set.namespace().unwrap_or_default();
    let families = [
        (
            "IP_AUTODETECTION_METHOD",
            "V4",
            ["", "autodetect"].contains(&variable("IP")),
        ),
        (
            "IP6_AUTODETECTION_METHOD",
            "V6",
            variable("IP6") == "autodetect",
        ),
    ];
    for (key, family, is_detected) in families {
        let method = variable(key);
        let skips_tunnel = method.starts_with("skip-interface=") && method.contains("berth");
        if !is_detected || skips_tunnel || method.starts_with("interface=") {
            continue;
        }
        let method = if method.is_empty() {
            "first-found"
        } else {
            method
        };
        // Choose the setting to recommend. If Calico uses `first-found` or `skip-interface`, it
        // only needs to skip Berth's tunnel as well. Any other method suggests that the nodes have
        // several links. Switching to `skip-interface` could then make Calico pick a different
        // link, so ask the user to name the right one.
        let (flag, field, value, note) = match method.strip_prefix("skip-interface=") {
            Some(list) => (
                "skip-interface",
                "skipInterface",
                format!("{list},berth"),
                "",
            ),
            None if method == "first-found" => {
                ("skip-interface", "skipInterface", "berth".into(), "")
            }
            None => (
                "interface",
                "interface",
                "UPLINK".into(),
                " with the name of the link that Calico uses now",
            ),
        };
        let command = if set
            .owner_references()
            .iter()
            .any(|owner| ObjectKind::Installation == owner.kind.as_str().into())
        {
            let path = format!("/spec/calicoNetwork/nodeAddressAutodetection{family}");
            let patch = json!([{"op": "add", "path": path, "value": {field: value}}]);
            format!("kubectl patch installation default --type json --patch '{patch}'")
        } else {
            format!(
                "kubectl --namespace {namespace} set env daemonset/{name} {key}={flag}={}",
                quoted(&value)
            )
        };
        return Some(format!(
            "Calico detects its nodes' addresses by {method}, and could take them from Berth's tunnel device. Run `{command}`{note}; \
             Berth then goes on by itself"
        ));
    }
    let status = set.status.as_ref()?;
    let is_rolled_out = status.observed_generation == set.metadata.generation
        && status.updated_number_scheduled.unwrap_or(0) == status.desired_number_scheduled;
    (!is_rolled_out).then(|| {
        format!("Calico's pods are being replaced. Wait for `kubectl --namespace {namespace} rollout status daemonset/{name}`")
    })
}

/// Quotes a list of patterns for a shell, unless it contains only letters, digits and commas.
fn quoted(list: &str) -> String {
    if list
        .chars()
        .all(|letter| letter.is_ascii_alphanumeric() || letter == ',')
    {
        return list.to_owned();
    }
    format!("'{}'", list.replace('\'', r"'\''"))
}
