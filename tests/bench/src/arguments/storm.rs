//! Defines the options of `berth-bench storm`.

use std::path::PathBuf;

use berth_loadtest::Cluster;
use berth_loadtest::arguments::ClusterArguments;
use clap::{Args, ValueEnum};

use crate::storm::{DeathNotice, Storm};

#[derive(Debug, Args)]
pub struct StormArguments {
    #[command(flatten)]
    pub cluster: ClusterArguments,
    /// Total number of nodes
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u32).range(2..=1_000))]
    nodes: u32,
    /// Number of nodes that fail; at least one node always survives
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..))]
    dying: u32,
    /// Total number of pods with static addresses, spread evenly over the nodes
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..=4_000))]
    pods: u32,
    /// How the failed nodes are declared dead
    #[arg(long, value_enum, default_value_t = Says::Removed)]
    word: Says,
    /// Write the report to this file as JSON; - is the standard output
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Says {
    /// By an administrator, as with `berthctl node remove --confirmed-dead`
    Removed,
    /// By Kubernetes, with the taint node.kubernetes.io/out-of-service
    OutOfService,
}

// === impl StormArguments ===

impl StormArguments {
    pub fn plan(&self, cluster: Cluster) -> Storm {
        Storm {
            cluster,
            nodes: self.nodes,
            pods: self.pods,
            dying: self.dying.min(self.nodes - 1),
            notice: match self.word {
                Says::Removed => DeathNotice::Removed,
                Says::OutOfService => DeathNotice::OutOfService,
            },
            is_notice_wrong: false,
        }
    }
}
