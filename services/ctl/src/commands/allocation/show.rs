//! Implements `berthctl allocation show`, which prints the details of one pod's addresses.

use berth_proto::v1;
use clap::Args;

use super::list::all_pages;
use super::pod::PodName;
use berthctl_common::error::Error;
use berthctl_common::options::freshness::Freshness;
use berthctl_common::output::Document;
use berthctl_common::session::{PAGE_SIZE, Session};

/// Show one pod's allocations in detail
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  berthctl allocation show shop/db-0")]
pub struct Show {
    /// The pod, as NAMESPACE/NAME
    pod: PodName,
    #[command(flatten)]
    freshness: Freshness,
}

// === impl Show ===

impl Show {
    /// Fetches the pod's allocations. Fails if the pod has no address, so that scripts can detect
    /// that case.
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let request = v1::ListAllocationsRequest {
            namespace: self.pod.namespace.clone(),
            pod: self.pod.name.clone(),
            page_size: PAGE_SIZE,
            stale: self.freshness.stale,
            ..Default::default()
        };
        let mut page = all_pages(session, request).await?;
        if page.items.is_empty() {
            return Err(Error::NothingFound {
                what: format!("pod {} has no address", self.pod),
                next: format!("to see why, run `berthctl allocation explain {}`", self.pod),
            });
        }
        page.in_full = true;
        Ok(Box::new(page))
    }
}
