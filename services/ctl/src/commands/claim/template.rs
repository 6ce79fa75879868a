//! Implements `berthctl claim template`. A claim template defines a set of static addresses that a
//! workload's pods share.

mod delete;
mod list;
mod set;
mod show;

use clap::Subcommand;

use berthctl_common::error::Error;
use berthctl_common::output::Document;
use berthctl_common::session::Session;

/// The subcommands of `berthctl claim template`.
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
