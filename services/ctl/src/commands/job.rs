//! Implements `berthctl job`, which lists the cloud API operations that are in progress.

mod list;

use clap::Subcommand;

use berthctl_common::error::Error;
use berthctl_common::output::Document;
use berthctl_common::session::Session;

/// The subcommands of `berthctl job`.
#[derive(Debug, Subcommand)]
pub enum Command {
    List(list::List),
}

// === impl Command ===

impl Command {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        match self {
            Self::List(command) => command.run(session).await,
        }
    }
}
