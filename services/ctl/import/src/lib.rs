//! Implements `berthctl import`, which takes over addresses that another plugin or tool has
//! assigned.

// The standard macros panic when their reader goes away; see berth_conventions::output.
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
    /// Runs a dry run that needs no Berth server, for use before Berth is installed. Returns `None`
    /// if the command is not a dry run that supports this.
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
