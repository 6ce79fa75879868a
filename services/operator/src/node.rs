//! `berth-operator node`: beside an agent on its node. Gets and renews the node's certificate, installs the plugin, and
//! looks pods up for the agent.

mod clock;
mod conflist;
mod foreign;
mod install;
mod pod_lookup;

use std::path::PathBuf;

use clap::Args;
use k8s_openapi::api::core::v1::ObjectReference;

use crate::Error;
use crate::arguments::Arguments;
use crate::certificates::{ClientCertificate, Probe};
use crate::run::stopped;
use foreign::Foreign;
use install::Installation;

/// Options of `node`.
#[derive(Clone, Debug, Args)]
pub struct Node {
    /// This node's name in Kubernetes
    #[arg(long = "node", env = "BERTH_NODE", value_name = "NAME")]
    pub name: String,
    /// Only request a certificate if the node has no valid one, then exit; for an init container that runs before the agent
    #[arg(long)]
    pub certificate_only: bool,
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
    /// The container runtime's directory of CNI configurations
    #[arg(
        long = "cni-conf-dir",
        env = "BERTH_CNI_CONF_DIR",
        value_name = "FOLDER",
        default_value = "/etc/cni/net.d"
    )]
    pub conf_dir: PathBuf,
    /// The container runtime's directory of CNI plugins. berth-cni is copied there from this program's directory, and also
    /// installed as loopback if that plugin is missing
    #[arg(
        long = "cni-bin-dir",
        env = "BERTH_CNI_BIN_DIR",
        value_name = "FOLDER",
        default_value = "/opt/cni/bin"
    )]
    pub bin_dir: PathBuf,
}

/// Runs until it is stopped by a signal, which is no error. What was installed stays: pods live with it.
pub async fn run(arguments: &Arguments, node: &Node) -> Result<(), Error> {
    let files = arguments.berth.own_files("node")?;
    let name = format!("node/{}", node.name);
    let certificate = ClientCertificate::new(name, files, arguments.kubeconfig.clone());
    let stopped = stopped()?;
    if node.certificate_only {
        return tokio::select! {
            got = certificate.get() => got,
            () = stopped => Ok(()),
        };
    }
    let installation = Installation::new(node, &arguments.cluster);
    let foreign = Foreign::new(&node.name, arguments.kubeconfig.clone());
    let hosts = tokio::sync::watch::Sender::default();
    tokio::select! {
        never = certificate.keep(Probe::Agent(&node.socket)) => match never {},
        never = clock::watch(&node.name, arguments.kubeconfig.as_deref()) => match never {},
        never = crate::servers::mirror(arguments, None, |map| drop(hosts.send_replace(map.clone()))) => match never {},
        never = crate::servers::poll::answer(arguments, &node.name, &node.socket, hosts.subscribe()) => match never {},
        never = pod_lookup::serve(node, arguments.kubeconfig.as_deref()) => match never {},
        never = installation.keep(foreign) => match never {},
        () = stopped => Ok(()),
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
