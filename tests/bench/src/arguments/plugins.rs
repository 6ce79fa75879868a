//! Defines the options of `berth-bench plugins`.

use std::path::PathBuf;

use berth_loadtest::Cluster;
use berth_loadtest::arguments::ClusterArguments;
use clap::Args;

use crate::plugins::{Level, Plan};

#[derive(Debug, Args)]
pub struct PluginsArguments {
    #[command(flatten)]
    pub cluster: ClusterArguments,
    /// Path of the berth-cni binary
    #[arg(long, value_name = "PROGRAM")]
    berth_cni: PathBuf,
    /// Path of the host-local plugin to compare with; if it is missing, it is skipped with a note
    /// in the report
    #[arg(
        long,
        value_name = "PROGRAM",
        default_value = "/usr/lib/cni/host-local"
    )]
    host_local: PathBuf,
    /// Directory for host-local's files during the test
    #[arg(long, value_name = "DIRECTORY", default_value = ".")]
    data: PathBuf,
    /// Measure with this many addresses already in use. List the numbers in ascending order. "full"
    /// means that the last ADD takes the last free address
    #[arg(
        long,
        value_delimiter = ',',
        value_name = "N,..",
        default_value = "0,1000,10000,full"
    )]
    levels: Vec<Level>,
    /// Number of rounds for each plugin at each level
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Number of ADDs per round, each with a DEL
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..=5_000))]
    calls: u32,
    /// Time limit of a round, in seconds. The first five ADDs of a round run even if they exceed it
    #[arg(long, default_value_t = 3)]
    seconds: u32,
    /// Write the full report to this file as JSON; - is the standard output
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
}

// === impl PluginsArguments ===

impl PluginsArguments {
    pub fn plan(&self, cluster: Cluster) -> Plan {
        Plan {
            berth_cni: self.berth_cni.clone(),
            cluster,
            host_local: self.host_local.clone(),
            data: self.data.clone(),
            levels: self.levels.clone(),
            rounds: self.rounds,
            calls: self.calls,
            seconds: self.seconds,
        }
    }
}
