//! The command-line options that describe the node and its CNI configuration.

use std::path::PathBuf;

use clap::{Args, ValueEnum};

/// The way in which the agent carries pods' packets to other nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Overlay {
    Off,
    Vxlan,
    Direct,
}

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
    /// The --overlay value that the agent runs with. If it is off, a CNI configuration that needs
    /// the overlay is not installed
    #[arg(long, env = "BERTH_AGENT_OVERLAY", default_value = "off", value_enum)]
    pub overlay: Overlay,
    /// The --beside-cidrs value that the agent runs with. If it is set, the CNI configuration is
    /// installed only if it has the key "beside"
    #[arg(long, env = "BERTH_AGENT_BESIDE_CIDRS", value_name = "CIDRS")]
    pub beside_cidrs: Option<String>,
    /// Install the plugin but no CNI configuration, for clusters where Berth serves only secondary
    /// networks
    #[arg(long, env = "BERTH_AGENT_SECONDARY_ONLY")]
    pub secondary_only: bool,
    /// Directory in which to install the CNI configuration [default: the container runtime's, or
    /// /etc/cni/net.d if that is unknown]
    #[arg(
        long = "cni-conf-dir",
        env = "BERTH_CNI_CONF_DIR",
        value_name = "FOLDER"
    )]
    pub conf_dir: Option<PathBuf>,
    /// Directory in which to install the CNI plugin. berth-cni is copied there from this program's
    /// directory. It is also installed as the loopback plugin if that is missing [default: the
    /// container runtime's, or /opt/cni/bin if that is unknown]
    #[arg(long = "cni-bin-dir", env = "BERTH_CNI_BIN_DIR", value_name = "FOLDER")]
    pub bin_dir: Option<PathBuf>,
}
