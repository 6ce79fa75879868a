//! Implements `berthctl policy show`, which prints a PodNetworking rule and the pods that it
//! applies to.

use berth_proto::v1;
use clap::Args;

use berthctl_common::error::Error;
use berthctl_common::options::freshness::Freshness;
use berthctl_common::output::Document;
use berthctl_common::session::Session;

/// Show a PodNetworking rule and the pods that it applies to
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  berthctl policy show db")]
pub struct Show {
    /// The rule's name
    name: String,
    #[command(flatten)]
    freshness: Freshness,
}

// === impl Show ===

impl Show {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let request = v1::GetPodNetworkingRequest {
            name: self.name,
            stale: self.freshness.stale,
        };
        let found = session.client().get_pod_networking(request).await?;
        Ok(Box::new(found))
    }
}
