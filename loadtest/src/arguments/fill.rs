//! Defines the options of `berth-loadtest fill`.

use std::path::PathBuf;

use crate::Cluster;
use crate::fill::Fill;
use clap::Args;

use super::ClusterArguments;

#[derive(Debug, Args)]
pub struct FillArguments {
    #[command(flatten)]
    pub cluster: ClusterArguments,
    /// Total number of allocations to make
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=4_000_000))]
    allocations: u64,
    /// Number of concurrent requests
    #[arg(long, default_value_t = 512, value_parser = clap::value_parser!(u32).range(1..))]
    in_flight: u32,
    /// Write the report to this file as JSON; - is the standard output
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
}

// === impl FillArguments ===

impl FillArguments {
    pub fn plan(&self, cluster: Cluster) -> Fill {
        Fill {
            cluster,
            allocations: self.allocations,
            in_flight: self.in_flight,
        }
    }
}
