//! Implements `berthctl vswitch`, which manages the subnets from which pods get their addresses.

mod cooling;
mod create;
mod delete;
pub mod list;
mod namespaces;
mod outside;
mod set;
mod show;
mod tag;

use clap::Subcommand;

use berthctl_common::error::Error;
use berthctl_common::output::Document;
use berthctl_common::session::Session;

/// The subcommands of `berthctl vswitch`.
#[derive(Debug, Subcommand)]
pub enum Command {
    Create(create::Create),
    List(list::List),
    Show(show::Show),
    Set(set::Set),
    Tag(tag::Tag),
    Delete(delete::Delete),
}

// === impl Command ===

impl Command {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        match self {
            Self::Create(command) => command.run(session).await,
            Self::List(command) => command.run(session).await,
            Self::Show(command) => command.run(session).await,
            Self::Set(command) => command.run(session).await,
            Self::Tag(command) => command.run(session).await,
            Self::Delete(command) => command.run(session).await,
        }
    }
}
