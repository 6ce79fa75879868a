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
    /// With --join or --rejoin: stay a learner, which receives all data but does not vote, until
    /// `berthctl member promote`
    #[arg(long)]
    pub learner: bool,
    /// What to do if the data directory is empty: "new" acts like --bootstrap, and "existing" like
    /// --rejoin. Meant for containers, which always restart with the same arguments
    #[arg(long, value_name = "STATE", env = "BERTH_INITIAL_CLUSTER_STATE")]
    pub initial_cluster_state: Option<ClusterState>,
    /// With --initial-cluster-state=new: wait until this file says "new", and create the cluster
    /// with this server alone, or "existing", and join it. berth-operator uses this to choose the
    /// first server. With it, a server without usable data stays up
    #[arg(
        long,
        value_name = "FILE",
        env = "BERTH_BOOTSTRAP_FILE",
        requires = "initial_cluster_state"
    )]
    pub bootstrap_file: Option<PathBuf>,
    /// The folder with Kubernetes' copy of the claims and settings. With it, the operator can order
    /// a rebuild through --bootstrap-file
    #[arg(
        long,
        value_name = "DIRECTORY",
        env = "BERTH_COPY_DIR",
        requires = "bootstrap_file"
    )]
    pub copy_dir: Option<PathBuf>,
    /// The folder with all volumes that the operator has made on this node. The server reports
    /// them, and deletes retired ones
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
        Ok(self.options.clone().over(file))
    }

    /// Returns the effective configuration as options: all values that were given, and the defaults
    /// for the rest.
    pub fn holding(&self) -> Result<Options, Error> {
        Ok(self.load()?.fill(self.merged()?))
    }

    pub fn load(&self) -> Result<Config, Error> {
        Config::new(self.merged()?, self)
    }
}
