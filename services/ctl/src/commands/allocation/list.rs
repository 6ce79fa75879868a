//! Implements `berthctl allocation list`, which lists the addresses assigned to pods.

use berth_proto::v1;
use clap::Args;

use berthctl_common::error::Error;
use berthctl_common::options::freshness::Freshness;
use berthctl_common::output::Document;
use berthctl_common::output::view::List as Page;
use berthctl_common::session::Session;

/// List allocations: all of them, or those of one node, vSwitch or namespace
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  berthctl allocation list --node worker-1\n  berthctl allocation list -n shop -o json"
)]
pub struct List {
    /// Only pods on this node
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    /// Only addresses of this vSwitch
    #[arg(long, value_name = "NAME")]
    vswitch: Option<String>,
    /// Only pods of this namespace
    #[arg(short, long, value_name = "NAME")]
    namespace: Option<String>,
    #[command(flatten)]
    freshness: Freshness,
}

// === impl List ===

impl List {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let request = v1::ListAllocationsRequest {
            node: self.node.unwrap_or_default(),
            vswitch: self.vswitch.unwrap_or_default(),
            namespace: self
                .namespace
                .or_else(|| session.listing().namespace())
                .unwrap_or_default(),
            page_size: session.page_size(),
            stale: self.freshness.stale,
            ..Default::default()
        };
        Ok(Box::new(all_pages(session, request).await?))
    }
}

/// Fetches the allocations that match `request`, page by page. Stops early once there are enough
/// rows for the listing's limit.
pub async fn all_pages(
    session: &Session,
    request: v1::ListAllocationsRequest,
) -> Result<Page<v1::Allocation>, Error> {
    session.fetch_list(request).await
}
