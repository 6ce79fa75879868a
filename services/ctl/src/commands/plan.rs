//! Implements `berthctl plan`, which checks the network layout of a cluster before it is created.

mod check;
mod file;

use clap::Subcommand;

use crate::error::Error;
use crate::output::Document;
use crate::session::Session;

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
