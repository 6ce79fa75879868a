//! Implements `berthctl pool show`, which prints a node pool's settings.

use berth_proto::v1;
use clap::Args;

use berthctl_common::error::Error;
use berthctl_common::options::freshness::Freshness;
use berthctl_common::output::Document;
use berthctl_common::session::Session;

/// Show a node pool's settings, and its node and ENI counts
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  berthctl pool show web")]
pub struct Show {
    /// The pool's name
    name: String,
    #[command(flatten)]
    freshness: Freshness,
}

// === impl Show ===

impl Show {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let request = v1::GetNodePoolRequest {
            name: self.name,
            stale: self.freshness.stale,
        };
        let found = session.client().get_node_pool(request).await?;
        Ok(Box::new(found))
    }
}
