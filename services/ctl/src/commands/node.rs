//! Implements `berthctl node`, which manages the machines that pods run on.

pub mod list;
mod register;
mod remove;
mod show;

use clap::Subcommand;

use berthctl_common::error::Error;
use berthctl_common::output::Document;
use berthctl_common::session::Session;

/// The subcommands of `berthctl node`.
#[derive(Debug, Subcommand)]
pub enum Command {
    Register(register::Register),
    List(list::List),
    Show(show::Show),
    Remove(remove::Remove),
}

// === impl Command ===

impl Command {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        match self {
            Self::Register(command) => command.run(session).await,
            Self::List(command) => command.run(session).await,
            Self::Show(command) => command.run(session).await,
            Self::Remove(command) => command.run(session).await,
        }
    }
}
