//! Implements `berthctl pool list`, which lists the node pools.

use berth_proto::v1;
use clap::Args;

use berthctl_common::error::Error;
use berthctl_common::options::freshness::Freshness;
use berthctl_common::output::Document;
use berthctl_common::output::view::List as Page;
use berthctl_common::session::Session;

/// List the node pools, with their node and ENI counts
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  berthctl pool list -o json | jq '.items[].name'")]
pub struct List {
    #[command(flatten)]
    freshness: Freshness,
}

// === impl List ===

impl List {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let stale = self.freshness.stale;
        let request = v1::ListNodePoolsRequest { stale };
        let response = session.client().list_node_pools(request).await?;
        let mut page: Page<v1::NodePool> = Page::default();
        page.extend(response.pools, response.revision);
        Ok(Box::new(page))
    }
}
