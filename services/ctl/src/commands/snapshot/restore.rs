//! Implements `berthctl snapshot restore`, which runs `berthd` to create a new cluster from a
//! backup file.

use std::ffi::OsString;

use clap::Args;

use crate::commands::offline;
use berthctl_common::error::Error;
use berthctl_common::output::Document;
use berthctl_common::session::Session;

/// Create a new cluster from a backup, in an empty data directory; runs `berthd`
///
/// Run it on the machine of the new cluster's first server. --plan changes nothing, and shows which
/// nodes the new cluster would wait for. `--help` shows the help of `berthd snapshot restore`.
#[derive(Debug, Args)]
#[command(
    disable_help_flag = true,
    after_help = "Examples:\n  berthctl snapshot restore berth.snapshot --plan\n  \
                  berthctl snapshot restore berth.snapshot --into /var/lib/berth/data --reason 'the room burnt down'"
)]
pub struct Restore {
    /// The backup file, followed by --plan or by --into DIRECTORY --reason TEXT
    #[arg(
        trailing_var_arg = true,
        allow_hyphen_values = true,
        value_name = "ARGUMENTS"
    )]
    arguments: Vec<OsString>,
}

// === impl Restore ===

impl Restore {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        offline::run(session, ["snapshot", "restore"], self.arguments)
    }
}
