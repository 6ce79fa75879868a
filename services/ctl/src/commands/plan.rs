//! Implements `berthctl plan`, which checks the network layout of a cluster before it is created.

mod check;
mod file;

use clap::Subcommand;

use berthctl_common::error::Error;
use berthctl_common::output::Document;
use berthctl_common::session::Session;

/// The subcommands of `berthctl plan`.
#[derive(Debug, Subcommand)]
pub enum Command {
    Check(check::Check),
}

// === impl Command ===

impl Command {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        match self {
            Self::Check(command) => command.run(session).await,
        }
    }
}
