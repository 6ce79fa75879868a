//! Implements `berthctl pool`, which manages node pools: groups of cloud nodes whose pods get their
//! addresses from ENIs.

mod delete;
mod list;
mod set;
mod show;

use clap::Subcommand;

use berthctl_common::error::Error;
use berthctl_common::output::Document;
use berthctl_common::session::Session;

/// The subcommands of `berthctl pool`.
#[derive(Debug, Subcommand)]
pub enum Command {
    Set(set::Set),
    List(list::List),
    Show(show::Show),
    Delete(delete::Delete),
}

// === impl Command ===

impl Command {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        match self {
            Self::Set(command) => command.run(session).await,
            Self::List(command) => command.run(session).await,
            Self::Show(command) => command.run(session).await,
            Self::Delete(command) => command.run(session).await,
        }
    }
}
