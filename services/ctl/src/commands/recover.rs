//! Implements `berthctl recover`, which rebuilds a cluster from a surviving server's data. Its
//! subcommands show which nodes a rebuilt cluster is still waiting for, and let the user confirm
//! those nodes.

mod confirm;
mod force;
mod inspect;
mod reinstate;
mod status;
mod take_over;

use berthctl_planner::OtherLedger;
use clap::{Args, Subcommand};

use crate::commands::rebuild;
use berthctl_common::connection::Connection;
use berthctl_common::error::Error;
use berthctl_common::output::Document;
use berthctl_common::session::Session;

const EXAMPLES: &str = "\
Examples:
  kubectl berth recover --plan
  kubectl berth recover --reason 'two of three disks died'
  kubectl berth recover --other-ledger continue
  berthctl recover status

Without a subcommand, this recovers a cluster on Kubernetes that has permanently lost the majority of its servers. It runs
`kubectl`, and --context is a kubectl context. It stops the servers to read their data, even with --plan. If they are
working, as with --other-ledger continue, it asks first. If it is interrupted, run it again.
The exit status is 1 while new pods still wait for a node to report its pods, or for your confirmation.";

/// The arguments of `berthctl recover`, which runs either a full recovery on Kubernetes or one
/// subcommand.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Recover {
    /// The subcommand to run, or `None` for a full recovery on Kubernetes.
    #[command(subcommand)]
    pub verb: Option<Command>,
    /// What to do with a second ledger that `check` has reported, such as one from an earlier
    /// installation
    #[arg(long, value_enum, ignore_case = true, value_name = "DECISION")]
    pub other_ledger: Option<OtherLedger>,
    #[command(flatten)]
    pub options: rebuild::Options,
}

/// The subcommands of `berthctl recover`.
#[derive(Debug, Subcommand)]
pub enum Command {
    Status(status::Status),
    Confirm(confirm::Confirm),
    Inspect(inspect::Inspect),
    Force(force::Force),
    Reinstate(reinstate::Reinstate),
    TakeOver(take_over::TakeOver),
}

// === impl Recover ===

impl Recover {
    /// Runs the subcommand, or a full recovery on Kubernetes if none was given.
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        match self.verb {
            None => self.on_kubernetes(session.connection()).await,
            Some(verb)
                if self.options == rebuild::Options::default() && self.other_ledger.is_none() =>
            {
                verb.run(session).await
            }
            Some(_) => Err(Error::with_remedy(
                "options are not allowed between `recover` and its subcommand",
                "put them after the subcommand",
            )),
        }
    }

    /// Runs a full recovery on Kubernetes. This needs no connection to the servers at the start.
    pub async fn on_kubernetes(self, connection: &Connection) -> Result<Box<dyn Document>, Error> {
        let command = berthctl_planner::Command::Recover(self.other_ledger);
        self.options.run(command, connection).await
    }
}

// === impl Command ===

impl Command {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        match self {
            Self::Status(command) => command.run(session).await,
            Self::Confirm(command) => command.run(session).await,
            Self::Inspect(command) => command.run(session).await,
            Self::Force(command) => command.run(session).await,
            Self::TakeOver(command) => command.run(session).await,
            Self::Reinstate(command) => command.run(session).await,
        }
    }
}
