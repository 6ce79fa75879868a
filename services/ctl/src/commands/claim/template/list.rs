//! Implements `berthctl claim template list`, which lists the claim templates (sets of static
//! addresses for workloads).

use berth_proto::v1;
use clap::Args;

use berthctl_common::error::Error;
use berthctl_common::options::freshness::Freshness;
use berthctl_common::output::Document;
use berthctl_common::output::view::List as Page;
use berthctl_common::session::Session;

/// List claim templates: all of them, or those of one namespace
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  berthctl claim template list --namespace shop")]
pub struct List {
    /// Only this namespace
    #[arg(short, long, value_name = "NAME")]
    namespace: Option<String>,
    #[command(flatten)]
    freshness: Freshness,
}

// === impl List ===

impl List {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let request = v1::ListClaimTemplatesRequest {
            namespace: self.namespace.unwrap_or_default(),
            stale: self.freshness.stale,
        };
        let response = session.client().list_claim_templates(request).await?;
        let mut page: Page<v1::ClaimTemplate> = Page::default();
        page.extend(response.templates, response.revision);
        Ok(Box::new(page))
    }
}
