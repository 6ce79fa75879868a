//! This crate implements `berthctl import`. The command takes over addresses that another tool has
//! assigned, so that Berth does not give them to other pods. It reads spreadsheets, the records of
//! host-local, Whereabouts and Terway, or the addresses of running pods.
//!
//! Each source has its own module. Read `pods.rs` first, which is the simplest. It shows how these
//! shared modules work together:
//!
//! 1. `kubernetes_objects` lists the pods with kubectl.
//! 2. `plan` decides which addresses to import, and finds conflicts with what Berth already has.
//! 3. `ledger` reads Berth's state from the servers, and applies the plan.
//! 4. `report` displays the result.
//!
//! The crate knows nothing of berthctl's other commands, or of how the servers store the ledger. It
//! changes the ledger only through the servers' API.

// `println!` and `eprintln!` panic if the output pipe is closed. Use `berth_conventions::output`
// instead.
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod csv;
mod host_local;
mod kubernetes_objects;
mod ledger;
mod listings;
mod plan;
mod pods;
mod report;
mod terway;
mod whereabouts;

use clap::{Args, Subcommand};

use berthctl_common::error::Error;
use berthctl_common::output::Document;
use berthctl_common::session::Session;

/// The subcommands of `berthctl import`, one for each source of addresses.
#[derive(Debug, Subcommand)]
pub enum Command {
    Csv(csv::Csv),
    HostLocal(host_local::HostLocal),
    Whereabouts(whereabouts::Whereabouts),
    Pods(pods::Pods),
    Terway(terway::Terway),
}

/// The options that all imports from Kubernetes share.
#[derive(Debug, Args)]
pub struct Options {
    /// Change nothing, and list every duplicate, leak and conflict. Works before Berth is installed
    #[arg(long)]
    dry_run: bool,
    /// The zone of new vSwitches; "default" spans all zones
    #[arg(long, default_value = "default")]
    zone: String,
    /// The Kubernetes cluster's name in Berth
    #[arg(long, value_name = "NAME", default_value = "default")]
    cluster: String,
}

// === impl Command ===

impl Command {
    /// Runs the import as a dry run without contacting a Berth server, so that users can try it
    /// before Berth is installed. Returns `None` unless the command is `import whereabouts` or
    /// `import pods` with `--dry-run`.
    pub fn audit(&self) -> Option<Result<Box<dyn Document>, Error>> {
        match self {
            Self::Whereabouts(command) if command.options.dry_run => Some(command.audit(None)),
            Self::Pods(command) if command.options.dry_run => Some(command.audit(None)),
            _ => None,
        }
    }

    /// Runs the chosen import.
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        match self {
            Self::Csv(command) => command.run(session).await,
            Self::HostLocal(command) => command.run(session).await,
            Self::Whereabouts(command) => command.run(session).await,
            Self::Pods(command) => command.run(session).await,
            Self::Terway(command) => command.run(session).await,
        }
    }
}
