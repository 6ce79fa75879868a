//! Defines the options of `berth-bench ready`.

use std::path::PathBuf;
use std::time::Duration;

use berth_loadtest::arguments::ClusterArguments;
use clap::Args;

#[derive(Debug, Args)]
pub struct ReadyArguments {
    #[command(flatten)]
    pub cluster: ClusterArguments,
    /// Fail if the server is not ready within this time
    #[arg(long, default_value_t = 120, value_name = "SECONDS")]
    within: u64,
    /// Write the report to this file as JSON; - is the standard output
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
}

// === impl ReadyArguments ===

impl ReadyArguments {
    /// Returns how long to wait for the server to become ready.
    pub fn within(&self) -> Duration {
        Duration::from_secs(self.within)
    }
}
