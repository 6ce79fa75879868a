//! Implements `berthctl member`, which manages the servers that form the Raft cluster.

mod add;
mod list;
mod promote;
mod remove;
mod replace;

use clap::Subcommand;

use berthctl_common::error::Error;
use berthctl_common::output::Document;
use berthctl_common::session::Session;

/// The subcommands of `berthctl member`.
#[derive(Debug, Subcommand)]
pub enum Command {
    List(list::List),
    Add(add::Add),
    Promote(promote::Promote),
    Remove(remove::Remove),
    Replace(replace::Replace),
}

// === impl Command ===

impl Command {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        match self {
            Self::List(command) => command.run(session).await,
            Self::Add(command) => command.run(session).await,
            Self::Promote(command) => command.run(session).await,
            Self::Remove(command) => command.run(session).await,
            Self::Replace(command) => command.run(session).await,
        }
    }
}
