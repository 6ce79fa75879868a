//! Implements `berthctl snapshot`, which manages backups. The leader creates a backup. berthctl can
//! verify its checksums, but only a local `berthd` can decode or restore its ledger.

mod inspect;
mod restore;
mod save;

use clap::Subcommand;

use berthctl_common::error::Error;
use berthctl_common::output::Document;
use berthctl_common::session::Session;

/// The subcommands of `berthctl snapshot`.
#[derive(Debug, Subcommand)]
pub enum Command {
    Save(save::Save),
    Inspect(inspect::Inspect),
    Restore(restore::Restore),
}

// === impl Command ===

impl Command {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        match self {
            Self::Save(command) => command.run(session).await,
            Self::Inspect(command) => command.run(session).await,
            Self::Restore(command) => command.run(session).await,
        }
    }
}
