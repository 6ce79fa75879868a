//! Implements `berthctl cloud status`, which shows the state of the leader's calls to the cloud
//! API.

use berth_proto::v1;
use clap::Args;

use berthctl_common::error::Error;
use berthctl_common::output::Document;
use berthctl_common::session::Session;

const EXAMPLES: &str = "\
Examples:
  berthctl cloud status
  berthctl cloud status -o json | jq .level

LEVEL changes automatically when cloud calls fail or recover. \"careful\": Berth returns nothing to the cloud. \"cached only\": pods get
only warm addresses, and an occasional call tests whether the cloud is back. Requests that the cloud rejected are listed at every level,
with account-wide problems first.";

/// Show the leader's cloud API calls: which are running, which are rate-limited, and which are
/// paused and why
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Status {}

// === impl Status ===

impl Status {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let request = v1::CloudStatusRequest {};
        let status = session.client().cloud_status(request).await?;
        Ok(Box::new(status))
    }
}
