//! Implements `berth-operator node`, `install` and `survey`, which run in the agent's pod on each
//! node.
//!
//! `node` has a Kubernetes token. It requests and renews the node's certificate, and looks up pods
//! for the agent. `install` and `survey` have no token, but can access the node's root file system
//! and its container runtime.

mod clock;
mod deletion;
mod lookup_socket;
mod pod_lookup;
mod runtime_pods;

use std::path::{Path, PathBuf};

use berth_operator_node::folders::Folders;
use berth_operator_node::install::Installation;
use berth_operator_node::installer::Installer;
use berth_operator_node::{Node, PLUGIN, removal, runtime};
use k8s_openapi::api::core::v1::ObjectReference;

use crate::Error;
use crate::arguments::Arguments;
use crate::certificates::{ClientCertificate, Probe};
use crate::run::shutdown_signal;
pub use pod_lookup::PodSource;

/// Runs `berth-operator node` until a signal stops it, which counts as success. Installed files are
/// left in place, because running pods depend on them.
pub async fn run(
    arguments: &Arguments,
    node: &Node,
    certificate_only: bool,
    pod_source: PodSource,
) -> Result<(), Error> {
    let files = arguments.berth.own_files("node")?;
    let name = format!("node/{}", node.name);
    let certificate = ClientCertificate::new(name, files, arguments.kubeconfig.clone());
    let stopped = shutdown_signal()?;
    if certificate_only {
        return tokio::select! {
            got = certificate.ensure_certificate() => got,
            () = stopped => Ok(()),
        };
    }
    let mut installation = installation(arguments, node);
    // This command does not query the container runtime, so treat the default plugin folder as if
    // the user had set it.
    installation.node.bin_dir = Folders::choose(node, None).bin_dirs.pop();
    let hosts = tokio::sync::watch::Sender::default();
    tokio::select! {
        never = certificate.keep_renewed(Probe::Agent(&node.socket)) => match never {},
        never = clock::watch(&node.name, arguments.kubeconfig.as_deref()) => match never {},
        never = crate::servers::mirror(arguments, None, |map| drop(hosts.send_replace(map.clone()))) => match never {},
        never = crate::servers::folder_search::answer(arguments, &node.name, &node.socket, hosts.subscribe()) => match never {},
        never = pod_lookup::serve(node, pod_source, arguments.kubeconfig.as_deref()) => match never {},
        never = Installer::new(installation, None).run() => match never {},
        () = Box::pin(deletion::report_when_stopped(node, arguments.kubeconfig.as_deref(), stopped)) => Ok(()),
    }
}

/// Runs `berth-operator install`, which keeps the CNI plugin and its configuration in the container
/// runtime's folders until a signal stops it. Beside another network, it then removes the
/// configuration if the agents' DaemonSet is deleted.
pub async fn install(arguments: &Arguments, node: &Node) -> Result<(), Error> {
    let stopped = shutdown_signal()?;
    let mut installation = installation(arguments, node);
    installation.plugin = in_container(&installation.plugin);
    installation.node.conflist = node.conflist.as_deref().map(in_container);
    installation.is_on_node = true;
    let socket = runtime::enter_node().map_err(Error::Node)?;
    removal::discard_verdict(node);
    tokio::select! {
        never = Installer::new(installation, socket.clone()).run() => match never {},
        never = runtime_pods::serve(node, socket.as_deref()) => match never {},
        never = crate::servers::folder_search::list_folders(arguments.chart.volumes.as_deref(), &node.socket) => match never {},
        () = stopped => {}
    }
    if node.beside_cidrs.is_some() {
        removal::hand_back_if_deleted(node).await;
    }
    Ok(())
}

/// Runs `berth-operator delete-folders`. `folders` are paths on the node, not in the container.
pub fn delete_folders(folders: &[PathBuf]) -> Result<(), Error> {
    runtime::enter_node().map_err(Error::Node)?;
    removal::delete_folders(folders, "/var/lib/berth-agent".as_ref()).map_err(Error::Folders)
}

/// Converts an absolute path in the container into a relative one. After [`runtime::enter_node`],
/// absolute paths refer to the node, and only relative paths reach the container's files.
fn in_container(path: &Path) -> PathBuf {
    path.strip_prefix("/").unwrap_or(path).to_owned()
}

fn installation(arguments: &Arguments, node: &Node) -> Installation {
    let program = std::env::current_exe().unwrap_or_default();
    Installation {
        node: node.clone(),
        plugin: program.with_file_name(PLUGIN),
        cluster: arguments.cluster.clone(),
        is_on_node: false,
    }
}

/// Returns the object reference for an event about the given Node.
fn reference(node: &str) -> ObjectReference {
    ObjectReference {
        api_version: Some("v1".to_owned()),
        kind: Some("Node".to_owned()),
        name: Some(node.to_owned()),
        // Use the node's name as its uid, as the kubelet does in its events.
        uid: Some(node.to_owned()),
        ..ObjectReference::default()
    }
}
