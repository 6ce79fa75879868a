//! Implements `berthctl claim template show`, which prints a claim template's static addresses and
//! the pods that have them.

use berth_proto::v1;
use clap::Args;

use crate::commands::claim::name;
use berthctl_common::error::Error;
use berthctl_common::options::freshness::Freshness;
use berthctl_common::output::Document;
use berthctl_common::session::Session;

/// Show a claim template: its slots, which pods have them, and whether there are enough
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  berthctl claim template show shop/web")]
pub struct Show {
    /// The template's name, [CLUSTER/]NAMESPACE/NAME
    #[arg(value_parser = name::parse_template)]
    name: String,
    #[command(flatten)]
    freshness: Freshness,
}

// === impl Show ===

impl Show {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let request = v1::GetClaimTemplateRequest {
            name: self.name,
            stale: self.freshness.stale,
        };
        let found = session.client().get_claim_template(request).await?;
        Ok(Box::new(found))
    }
}
