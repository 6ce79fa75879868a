//! Implements `berthctl raft`, which shows the servers' Raft state and transfers the leadership.

mod status;
mod transfer;

use clap::Subcommand;

use berthctl_common::error::Error;
use berthctl_common::output::Document;
use berthctl_common::session::Session;

/// The subcommands of `berthctl raft`.
#[derive(Debug, Subcommand)]
pub enum Command {
    Status(status::Status),
    #[command(alias = "transfer-leader")]
    Transfer(transfer::Transfer),
}

// === impl Command ===

impl Command {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        match self {
            Self::Status(command) => command.run(session).await,
            Self::Transfer(command) => command.run(session).await,
        }
    }
}
