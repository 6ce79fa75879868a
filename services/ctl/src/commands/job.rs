//! Implements `berthctl job`, which lists the cloud API operations that are in progress.

mod list;

use clap::Subcommand;

use crate::error::Error;
use crate::output::Document;
use crate::session::Session;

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
