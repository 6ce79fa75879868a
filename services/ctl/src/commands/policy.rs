//! Implements `berthctl policy`, which manages PodNetworking rules. A rule selects pods by label,
//! and determines where their addresses come from and whether they are static.

mod delete;
mod list;
mod r#match;
mod set;
mod show;

use clap::Subcommand;

use berthctl_common::error::Error;
use berthctl_common::output::Document;
use berthctl_common::session::Session;

/// The subcommands of `berthctl policy`.
#[derive(Debug, Subcommand)]
pub enum Command {
    Set(Box<set::Set>),
    List(list::List),
    Show(show::Show),
    Delete(delete::Delete),
    Match(r#match::Match),
}

// === impl Command ===

impl Command {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        match self {
            Self::Set(command) => command.run(session).await,
            Self::List(command) => command.run(session).await,
            Self::Show(command) => command.run(session).await,
            Self::Delete(command) => command.run(session).await,
            Self::Match(command) => command.run(session).await,
        }
    }
}
