//! Implements `berthctl eni list`, which lists Berth's ENIs and their addresses.

use berth_proto::v1;
use clap::Args;

use berthctl_common::error::Error;
use berthctl_common::options::freshness::Freshness;
use berthctl_common::output::Document;
use berthctl_common::session::Session;

/// List the ENIs that Berth has created, with their addresses
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  berthctl eni list\n  berthctl eni list --node worker-1 -o json"
)]
pub struct List {
    /// Only this node's ENIs
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    #[command(flatten)]
    freshness: Freshness,
}

// === impl List ===

impl List {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let request = v1::ListEnisRequest {
            node: self.node.unwrap_or_default(),
            page_size: session.page_size(),
            page_token: String::new(),
            stale: self.freshness.stale,
        };
        Ok(Box::new(session.fetch_list(request).await?))
    }
}
