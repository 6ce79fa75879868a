//! Implements `berthctl pool show`, which prints a node pool's settings.

use berth_proto::v1;
use clap::Args;

use crate::commands::options::freshness::Freshness;
use crate::error::Error;
use crate::output::Document;
use crate::session::Session;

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
