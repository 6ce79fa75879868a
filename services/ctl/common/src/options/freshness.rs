//! Defines the `--stale` option, which lets a read return data that may be out of date.

use clap::Args;

/// The `--stale` option of every read-only command.
#[derive(Debug, Clone, Copy, Args)]
pub struct Freshness {
    /// Read from the first server that responds, even if it is not the leader or there is no
    /// quorum. The result may be out of date; it shows the revision at which it was read
    #[arg(long)]
    pub stale: bool,
}
