//! Implements `berthctl claim show`, which prints a claim's addresses and the pod that currently
//! has them.

use berth_proto::v1;
use clap::Args;

use berthctl_common::error::Error;
use berthctl_common::options::freshness::Freshness;
use berthctl_common::output::Document;
use berthctl_common::session::Session;

/// Show a claim: its addresses, which pod has them now, and when they will be released
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  berthctl claim show default/shop/db-0")]
pub struct Show {
    /// The claim's name, [CLUSTER/]NAMESPACE/POD
    #[arg(value_parser = super::name::parse)]
    name: String,
    #[command(flatten)]
    freshness: Freshness,
}

// === impl Show ===

impl Show {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let request = v1::GetClaimRequest {
            name: self.name,
            stale: self.freshness.stale,
        };
        let found = session.client().get_claim(request).await?;
        Ok(Box::new(found))
    }
}
