//! Implements `berthctl node list`, which lists the registered nodes.

use berth_proto::v1;
use clap::Args;

use berthctl_common::error::Error;
use berthctl_common::options::freshness::Freshness;
use berthctl_common::output::Document;
use berthctl_common::session::Session;

/// List the nodes, with their pod counts and address limits
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  berthctl node list -o json | jq '.items[].name'")]
pub struct List {
    #[command(flatten)]
    freshness: Freshness,
}

// === impl List ===

impl List {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let request = v1::ListNodesRequest {
            page_size: session.page_size(),
            page_token: String::new(),
            stale: self.freshness.stale,
        };
        Ok(Box::new(session.fetch_list(request).await?))
    }
}
