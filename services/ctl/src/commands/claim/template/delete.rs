//! Implements `berthctl claim template delete`, which deletes a claim template and frees its static
//! addresses.

use berth_proto::v1;
use clap::Args;

use crate::commands::claim::name;
use berthctl_common::error::Error;
use berthctl_common::options::change::Change;
use berthctl_common::output::Document;
use berthctl_common::output::view::removal::Done;
use berthctl_common::session::Session;

/// Delete a claim template and its slots; the addresses become free after the cooling period.
/// Refused while a pod has one of the addresses
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  berthctl claim template delete shop/web --reason 'shop closed'"
)]
pub struct Delete {
    /// The template's name, [CLUSTER/]NAMESPACE/NAME
    #[arg(value_parser = name::parse_template)]
    name: String,
    #[command(flatten)]
    change: Change,
}

// === impl Delete ===

impl Delete {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let request = v1::DeleteClaimTemplateRequest {
            change: Some(self.change.to_wire()),
            name: self.name.clone(),
        };
        let response = session.client().delete_claim_template(request).await?;
        let what = "claim template";
        Ok(Box::new(Done::deleted(what, self.name, response.revision)))
    }
}
