//! Implements `berthctl recover inspect`, which runs `berthd` to summarize a server's data
//! directory.

use std::ffi::OsString;

use clap::Args;

use crate::commands::offline;
use berthctl_common::error::Error;
use berthctl_common::output::Document;
use berthctl_common::session::Session;

/// Summarize a server's data directory, to find the surviving server with the newest data; runs
/// `berthd`
///
/// Run it on that server's machine while berthd is stopped. `--help` shows the help of
/// `berthd recover inspect`.
#[derive(Debug, Args)]
#[command(
    disable_help_flag = true,
    after_help = "Example:\n  berthctl recover inspect /var/lib/berth/data"
)]
pub struct Inspect {
    /// The data directory, and optionally -o json
    #[arg(
        trailing_var_arg = true,
        allow_hyphen_values = true,
        value_name = "ARGUMENTS"
    )]
    arguments: Vec<OsString>,
}

// === impl Inspect ===

impl Inspect {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        offline::run(session, ["recover", "inspect"], self.arguments)
    }
}
