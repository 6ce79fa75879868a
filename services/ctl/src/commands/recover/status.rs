//! Implements `berthctl recover status`, which shows which nodes a restored cluster is still
//! waiting for.

use berth_proto::v1;
use clap::Args;

use berthctl_common::error::Error;
use berthctl_common::options::freshness::Freshness;
use berthctl_common::output::Document;
use berthctl_common::session::Session;

/// After a restore or recovery, show which nodes have not reported their pods, and which pods use
/// conflicting addresses
///
/// The exit status is 1 while the cluster still waits for a report or a confirmation.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  berthctl recover status")]
pub struct Status {
    #[command(flatten)]
    freshness: Freshness,
}

// === impl Status ===

impl Status {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let request = v1::GetRecoveryRequest {
            stale: self.freshness.stale,
        };
        let response = session.client().get_recovery(request).await?;
        Ok(Box::new(response))
    }
}
