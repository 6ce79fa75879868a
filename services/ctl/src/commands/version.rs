//! Implements `berthctl version`. It shows the release of each program, and manages the cluster
//! version, which determines the format of the Raft log.

mod raise;
mod releases;
mod show;

use clap::{Args, Subcommand};

use berthctl_common::error::Error;
use berthctl_common::output::Document;
use berthctl_common::output::view::releases::Releases;
use berthctl_common::session::Session;

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  berthctl version -o json")]
pub struct Version {
    #[command(subcommand)]
    pub verb: Option<Command>,
    /// Print only berthctl's version, and call no server
    #[arg(long)]
    pub client: bool,
}

/// The subcommands of `berthctl version`.
#[derive(Debug, Subcommand)]
pub enum Command {
    Show(show::Show),
    Raise(raise::Raise),
}

impl Version {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        match self.verb {
            None => Ok(Box::new(releases::collect(session).await)),
            Some(_) if self.client => Err(Error::with_remedy(
                "--client cannot be combined with a subcommand",
                "omit one of them",
            )),
            Some(Command::Show(command)) => command.run(session).await,
            Some(Command::Raise(command)) => command.run(session).await,
        }
    }

    /// Returns a result that contains only berthctl's own version. If we tried to contact the
    /// servers and failed, `failure` is that error.
    pub fn without_servers(failure: Option<Error>) -> Box<dyn Document> {
        let mut releases = Releases::own();
        releases
            .errors
            .extend(failure.as_ref().map(Error::to_full_message));
        Box::new(releases)
    }
}
