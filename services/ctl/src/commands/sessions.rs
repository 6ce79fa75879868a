//! Implements `berthctl session`, which lists the sessions that the nodes' agents hold with the
//! leader.

mod list;

use clap::Subcommand;

use crate::error::Error;
use crate::output::Document;
use crate::session::Session;

/// The subcommands of `berthctl session`.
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
