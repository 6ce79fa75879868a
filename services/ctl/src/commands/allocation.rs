//! Implements `berthctl allocation`, which lists, explains and releases the addresses that pods
//! currently have.

pub mod explain;
pub mod list;
pub mod pod;
mod release;
mod show;

use clap::Subcommand;

use berthctl_common::error::Error;
use berthctl_common::output::Document;
use berthctl_common::session::Session;

/// The subcommands of `berthctl allocation`.
#[derive(Debug, Subcommand)]
pub enum Command {
    List(list::List),
    Show(show::Show),
    Explain(explain::Explain),
    Release(release::Release),
}

// === impl Command ===

impl Command {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        match self {
            Self::List(command) => command.run(session).await,
            Self::Show(command) => command.run(session).await,
            Self::Explain(command) => command.run(session).await,
            Self::Release(command) => command.run(session).await,
        }
    }
}
