//! Implements `berthctl session`, which lists the sessions that the nodes' agents hold with the
//! leader.

mod list;

use clap::Subcommand;

use berthctl_common::error::Error;
use berthctl_common::output::Document;
use berthctl_common::session::Session;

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
