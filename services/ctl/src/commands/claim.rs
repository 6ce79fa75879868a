//! Implements `berthctl claim`. A claim reserves a static address, so that the address survives pod
//! restarts. It serves either one pod or several pods in turn. An egress claim's address is shared
//! by many pods for their outgoing calls.

mod create;
mod delete;
mod egress;
mod extend;
mod list;
pub mod name;
mod prune;
mod release;
mod relocate;
mod set;
mod show;
mod template;
mod transfer;

use clap::Subcommand;

use berthctl_common::error::Error;
use berthctl_common::output::Document;
use berthctl_common::session::Session;

/// The subcommands of `berthctl claim`.
#[derive(Debug, Subcommand)]
pub enum Command {
    Create(create::Create),
    List(list::List),
    Show(show::Show),
    Set(set::Set),
    Release(release::Release),
    Extend(extend::Extend),
    Transfer(transfer::Transfer),
    Move(relocate::Move),
    Delete(delete::Delete),
    Prune(prune::Prune),
    /// Manage claim templates: static addresses that a workload's pods share
    #[command(
        subcommand,
        after_help = "Example:\n  berthctl claim template set shop/web --workload Deployment/web --slots 5 --vswitch pods"
    )]
    Template(template::Command),
}

// === impl Command ===

impl Command {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        match self {
            Self::Create(command) => command.run(session).await,
            Self::List(command) => command.run(session).await,
            Self::Show(command) => command.run(session).await,
            Self::Set(command) => command.run(session).await,
            Self::Release(command) => command.run(session).await,
            Self::Extend(command) => command.run(session).await,
            Self::Transfer(command) => command.run(session).await,
            Self::Move(command) => command.run(session).await,
            Self::Delete(command) => command.run(session).await,
            Self::Prune(command) => command.run(session).await,
            Self::Template(command) => command.run(session).await,
        }
    }
}
