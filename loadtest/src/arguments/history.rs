//! `berth-loadtest history`

use std::path::PathBuf;

use clap::Args;

/// See [`super::Command::History`].
#[derive(Debug, Args)]
pub struct HistoryArguments {
    /// Client endpoints; the leader is found by itself
    #[arg(
        long,
        value_delimiter = ',',
        value_name = "URL",
        default_value = "http://127.0.0.1:7400"
    )]
    pub endpoints: Vec<String>,
    /// As many as berth-long-history has written
    #[arg(long, value_parser = clap::value_parser!(u64).range(10_000..=10_000_000))]
    pub events: u64,
    /// Of the ADDs; the median counts
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..))]
    pub rounds: u8,
    /// Writes what was measured there
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
}
