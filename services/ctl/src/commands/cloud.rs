//! Implements `berthctl cloud`. Some subcommands call the cloud API directly with the user's
//! credentials. The others show or control the leader's use of the cloud.

mod preflight;
mod release;
mod status;
mod verify;

use clap::Subcommand;

use berthctl_common::error::Error;
use berthctl_common::output::Document;
use berthctl_common::session::Session;

/// The subcommands of `berthctl cloud`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Check a cloud account before Berth uses it: permissions, instance types and zones. Changes
    /// nothing
    Preflight(preflight::Preflight),
    /// Return all of Berth's ENIs to the cloud, before an uninstall. Shows its plan first
    Release(release::Release),
    /// Show the leader's cloud API calls: which are running, which are rate-limited, and which are
    /// paused and why
    Status(status::Status),
    /// Test on a spare instance that the cloud behaves as Berth assumes. Shows its plan first
    Verify(verify::Verify),
}

// === impl Command ===

impl Command {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        match self {
            Self::Preflight(verb) => verb.run().await,
            Self::Release(verb) => verb.run(session).await,
            Self::Verify(verb) => verb.run().await,
            Self::Status(verb) => verb.run(session).await,
        }
    }
}
