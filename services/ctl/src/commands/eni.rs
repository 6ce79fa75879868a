//! Implements `berthctl eni`, which manages the cloud network interfaces that Berth has created.

mod adopt;
mod delete;
mod list;

use clap::Subcommand;

use berthctl_common::error::Error;
use berthctl_common::output::Document;
use berthctl_common::session::Session;

/// The subcommands of `berthctl eni`.
#[derive(Debug, Subcommand)]
pub enum Command {
    List(list::List),
    Adopt(adopt::Adopt),
    Delete(delete::Delete),
}

// === impl Command ===

impl Command {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        match self {
            Self::List(command) => command.run(session).await,
            Self::Adopt(command) => command.run(session).await,
            Self::Delete(command) => command.run(session).await,
        }
    }
}
