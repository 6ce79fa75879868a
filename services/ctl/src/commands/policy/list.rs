//! Implements `berthctl policy list`, which lists the PodNetworking rules.

use berth_proto::v1;
use clap::Args;

use berthctl_common::error::Error;
use berthctl_common::options::freshness::Freshness;
use berthctl_common::output::Document;
use berthctl_common::output::view::List as Page;
use berthctl_common::session::Session;

/// List the PodNetworking rules in order of precedence
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  berthctl policy list -o json | jq '.items[].name'")]
pub struct List {
    #[command(flatten)]
    freshness: Freshness,
}

// === impl List ===

impl List {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let stale = self.freshness.stale;
        let request = v1::ListPodNetworkingsRequest { stale };
        let response = session.client().list_pod_networkings(request).await?;
        let mut page: Page<v1::PodNetworking> = Page::default();
        page.extend(response.pod_networkings, response.revision);
        Ok(Box::new(page))
    }
}
