//! Implements `berthctl snapshot inspect`, which runs `berthd` to verify a backup file.

use std::ffi::OsString;

use clap::Args;

use crate::commands::offline;
use berthctl_common::error::Error;
use berthctl_common::output::Document;
use berthctl_common::session::Session;

/// Verify a backup file and show its contents; runs `berthd`
///
/// Verifies all checksums, the history's hash chain and the ledger's consistency rules, and that
/// replaying the history reproduces the ledger. No server is needed. `--help` shows the help of
/// `berthd snapshot inspect`.
#[derive(Debug, Args)]
#[command(
    disable_help_flag = true,
    after_help = "Example:\n  berthctl snapshot inspect /var/backups/berth-2026-11-23.snapshot -o json"
)]
pub struct Inspect {
    /// The backup file, and optionally -o json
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
        offline::run(session, ["snapshot", "inspect"], self.arguments)
    }
}
