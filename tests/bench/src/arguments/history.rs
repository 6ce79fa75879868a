//! Defines the options of `berth-bench history`.

use std::path::PathBuf;

use berth_loadtest::arguments::ClusterArguments;
use clap::Args;

#[derive(Debug, Args)]
pub struct HistoryArguments {
    #[command(flatten)]
    pub cluster: ClusterArguments,
    /// Number of events in the cluster's history, as written beforehand by the tool
    /// berth-long-history
    #[arg(long, value_parser = clap::value_parser!(u64).range(10_000..=10_000_000))]
    pub events: u64,
    /// Number of rounds of ADDs; the median is reported
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..))]
    pub rounds: u8,
    /// ADDs per second in these rounds
    #[arg(long, default_value_t = 2_000, value_parser = clap::value_parser!(u32).range(1..))]
    pub rate: u32,
    /// Path of a berthctl binary; also measure its `enrich` command. The test writes a log to
    /// $TMPDIR for this, with one line for every ten events
    #[arg(long, value_name = "PROGRAM")]
    pub berthctl: Option<PathBuf>,
    /// Write the report to this file as JSON; - is the standard output
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
}
