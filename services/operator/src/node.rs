//! `berth-operator node`, `install` and `survey`: the work beside an agent on its node.
//!
//! `node` has a token: it gets and renews the node's certificate, and looks pods up for the agent. The other two have the node's
//! root and its runtime, and no token.

mod clock;
mod conflist;
mod folders;
mod foreign;
mod install;
mod installer;
mod pod_lookup;
mod runtime;
pub mod survey;

use std::path::{Path, PathBuf};

use clap::Args;
use k8s_openapi::api::core::v1::ObjectReference;

use crate::Error;
use crate::arguments::Arguments;
use crate::certificates::{ClientCertificate, Probe};
use crate::run::stopped;
use folders::Folders;
use install::{Installation, PLUGIN};
use installer::Installer;

/// Options of `node` and `install`.
#[derive(Clone, Debug, Args)]
pub struct Node {
    /// This node's name in Kubernetes
    #[arg(long = "node", env = "BERTH_NODE", value_name = "NAME")]
    pub name: String,
    /// The agent's socket; the CNI configuration is installed only once the agent is ready
    #[arg(
        long,
        env = "BERTH_AGENT_SOCKET",
        value_name = "PATH",
        default_value = "/run/berth/agent.sock"
    )]
    pub socket: PathBuf,
    /// The CNI configuration to install, under its own file name [default: none is installed]
    #[arg(long, env = "BERTH_CONFLIST", value_name = "FILE")]
    pub conflist: Option<PathBuf>,
    /// The --overlay value that the agent runs with. While it is off, a CNI configuration with the mode overlay is not installed
    #[arg(long, env = "BERTH_AGENT_OVERLAY", default_value = "off", value_parser = ["off", "vxlan", "direct"])]
    pub overlay: String,
    /// The --beside-cidrs value that the agent runs with. While it is set, a CNI configuration without the key beside is not installed
    #[arg(long, env = "BERTH_AGENT_BESIDE_CIDRS", value_name = "CIDRS")]
    pub beside_cidrs: Option<String>,
    /// Install the plugin but no CNI configuration, for clusters where Berth serves only secondary networks
    #[arg(long, env = "BERTH_AGENT_SECONDARY_ONLY")]
    pub secondary_only: bool,
    /// A directory of CNI configurations to install in [default: the runtime's, or /etc/cni/net.d if it is not asked]
    #[arg(
        long = "cni-conf-dir",
        env = "BERTH_CNI_CONF_DIR",
        value_name = "FOLDER"
    )]
    pub conf_dir: Option<PathBuf>,
    /// A directory of CNI plugins to install in. berth-cni is copied there from this program's directory, and also installed as
    /// loopback if that plugin is missing [default: the runtime's, or /opt/cni/bin if it is not asked]
    #[arg(long = "cni-bin-dir", env = "BERTH_CNI_BIN_DIR", value_name = "FOLDER")]
    pub bin_dir: Option<PathBuf>,
}

/// Runs until it is stopped by a signal, which is no error. What was installed stays: pods live with it.
pub async fn run(arguments: &Arguments, node: &Node, certificate_only: bool) -> Result<(), Error> {
    let files = arguments.berth.own_files("node")?;
    let name = format!("node/{}", node.name);
    let certificate = ClientCertificate::new(name, files, arguments.kubeconfig.clone());
    let stopped = stopped()?;
    if certificate_only {
        return tokio::select! {
            got = certificate.get() => got,
            () = stopped => Ok(()),
        };
    }
    let mut installation = installation(arguments, node);
    // This command asks no runtime, so its default folder counts as the user's.
    installation.node.bin_dir = Folders::choose(node, None).bin_dirs.pop();
    let hosts = tokio::sync::watch::Sender::default();
    tokio::select! {
        never = certificate.keep(Probe::Agent(&node.socket)) => match never {},
        never = clock::watch(&node.name, arguments.kubeconfig.as_deref()) => match never {},
        never = crate::servers::mirror(arguments, None, |map| drop(hosts.send_replace(map.clone()))) => match never {},
        never = crate::servers::poll::answer(arguments, &node.name, &node.socket, hosts.subscribe()) => match never {},
        never = crate::servers::survey::answer(arguments, &node.name, &node.socket, hosts.subscribe()) => match never {},
        never = pod_lookup::serve(node, arguments.kubeconfig.as_deref()) => match never {},
        never = Installer::new(installation, None).run() => match never {},
        () = stopped => Ok(()),
    }
}

/// Keeps the plugin and its configuration in the runtime's folders, until it is stopped by a signal.
pub async fn install(arguments: &Arguments, node: &Node) -> Result<(), Error> {
    let stopped = stopped()?;
    let mut installation = installation(arguments, node);
    installation.plugin = in_container(&installation.plugin);
    installation.node.conflist = node.conflist.as_deref().map(in_container);
    installation.is_on_node = true;
    let socket = runtime::enter_node().map_err(Error::Node)?;
    tokio::select! {
        never = Installer::new(installation, socket).run() => match never {},
        never = crate::servers::survey::list_folders(arguments.chart.volumes.as_deref(), &node.socket) => match never {},
        () = stopped => Ok(()),
    }
}

/// Only relative paths lead into the container after [`runtime::enter_node`].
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

/// As events name a node.
fn reference(node: &str) -> ObjectReference {
    ObjectReference {
        api_version: Some("v1".to_owned()),
        kind: Some("Node".to_owned()),
        name: Some(node.to_owned()),
        // As the kubelet has it, which does not know the other one either.
        uid: Some(node.to_owned()),
        ..ObjectReference::default()
    }
}
