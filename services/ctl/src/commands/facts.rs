//! Implements `berthctl facts`, which reports Kubernetes nodes, pods and workloads to the servers
//! for a cluster that has no operator.

pub mod line;
mod lines;
mod report;

use clap::Subcommand;

use berthctl_common::error::Error;
use berthctl_common::output::Document;
use berthctl_common::session::Session;

/// The subcommands of `berthctl facts`.
#[derive(Debug, Subcommand)]
pub enum Command {
    Report(report::Report),
}

// === impl Command ===

impl Command {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        match self {
            Self::Report(command) => command.run(session).await,
        }
    }
}
