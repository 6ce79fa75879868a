//! The command-line flags of `berthd`.

use super::{ClusterState, Config, Error, Options};
use berthd_recovery::offline::Offline;
use clap::Parser;
use std::path::PathBuf;

/// Berth's server: assigns IP addresses to pods and stores them, alone or in a cluster of three.
///
/// To try it, run `berthd --dev`. Flags override BERTH_* environment variables, which override the
/// --config file.
#[derive(Parser, Clone, Debug, Default)]
#[command(name = "berthd", version, args_conflicts_with_subcommands = true)]
pub struct Flags {
    /// An offline subcommand to run instead of the server.
    #[command(subcommand)]
    pub offline: Option<Offline>,
    /// Configuration file in TOML; config.example.toml lists every key
    #[arg(long, value_name = "FILE", env = "BERTH_CONFIG")]
    pub config: Option<PathBuf>,
    /// Run a single server on loopback for testing, with its data in ./berth-data by default
    #[arg(long, conflicts_with_all = ["bootstrap", "join", "rejoin"])]
    pub dev: bool,
    /// Create a new cluster from the listed members; pass this to each of them at its first start
    /// only
    #[arg(long, conflicts_with_all = ["join", "rejoin"])]
    pub bootstrap: bool,
    /// Join a running cluster as a new member, through the peer endpoint of any of its servers
    #[arg(long, value_name = "ENDPOINT")]
    pub join: Option<String>,
    /// Move the data directory aside, and join the cluster as a new member that replaces the old
    /// one
    #[arg(long)]
    pub rejoin: bool,
    /// With --join or --rejoin: stay a learner until `berthctl member promote` is run. A learner
    /// receives all data but does not vote
    #[arg(long)]
    pub learner: bool,
    /// What to do if the data directory is empty: "new" acts like --bootstrap, and "existing" like
    /// --rejoin. Meant for containers, which always restart with the same arguments
    #[arg(long, value_name = "STATE", env = "BERTH_INITIAL_CLUSTER_STATE")]
    pub initial_cluster_state: Option<ClusterState>,
    /// With --initial-cluster-state=new: wait until this file says "new" or "existing". "new"
    /// creates the cluster with this server alone, and "existing" joins the cluster. berth-operator
    /// uses this to choose the first server. With this flag, a server that has no usable data keeps
    /// running instead of exiting
    #[arg(
        long,
        value_name = "FILE",
        env = "BERTH_BOOTSTRAP_FILE",
        requires = "initial_cluster_state"
    )]
    pub bootstrap_file: Option<PathBuf>,
    /// Folder with the copy of the claims and settings that berth-operator keeps in Kubernetes. If
    /// it is set, the operator can order a rebuild of the cluster through --bootstrap-file
    #[arg(
        long,
        value_name = "DIRECTORY",
        env = "BERTH_COPY_DIR",
        requires = "bootstrap_file"
    )]
    pub copy_dir: Option<PathBuf>,
    /// Folder with all server volumes that the operator has created on this node. The server
    /// reports what they contain, and deletes those that are no longer needed
    #[arg(
        long,
        value_name = "DIRECTORY",
        env = "BERTH_VOLUMES_DIR",
        requires = "bootstrap_file"
    )]
    pub volumes_dir: Option<PathBuf>,
    /// Print the effective configuration as TOML, and exit
    #[arg(long)]
    pub print_config: bool,
    #[command(flatten)]
    pub options: Options,
}

// === impl Flags ===

impl Flags {
    /// Returns the options from the configuration file, the environment and the flags, merged.
    /// Flags take precedence, followed by the environment.
    pub fn merged(&self) -> Result<Options, Error> {
        let file = match &self.config {
            Some(path) => Options::from_file(path)?,
            None => Options::default(),
        };
        Ok(self.options.clone().merged_over(file))
    }

    /// Returns the effective configuration as options: all values that were given, and the defaults
    /// for the rest.
    pub fn effective_options(&self) -> Result<Options, Error> {
        Ok(self.load()?.fill(self.merged()?))
    }

    pub fn load(&self) -> Result<Config, Error> {
        Config::new(self.merged()?, self)
    }
}
