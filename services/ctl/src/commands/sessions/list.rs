//! Implements `berthctl session list`, which shows when each node's agent last contacted the
//! leader.

use berth_proto::v1;
use clap::Args;

use berthctl_common::error::Error;
use berthctl_common::options::freshness::Freshness;
use berthctl_common::output::Document;
use berthctl_common::session::Session;

const EXAMPLES: &str = "\
Example:
  berthctl session list

HEARD AGO is the time since the agent last contacted the leader.
ENDS IN is the time until the session expires, unless the agent contacts the leader again.
FENCES shows whether the node blocks its static addresses with fencing `lease` when it cannot reach the servers.
BOOT is the boot ID of the node's kernel.";

/// List the sessions of the nodes' agents, and when each agent last contacted the leader
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct List {
    #[command(flatten)]
    freshness: Freshness,
}

// === impl List ===

impl List {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let request = v1::ListSessionsRequest {
            page_size: session.page_size(),
            page_token: String::new(),
            stale: self.freshness.stale,
        };
        Ok(Box::new(session.fetch_list(request).await?))
    }
}
