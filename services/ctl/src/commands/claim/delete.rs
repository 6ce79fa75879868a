//! Implements `berthctl claim delete`, which deletes a claim and frees its static address.

use berth_proto::v1;
use clap::Args;

use crate::commands::options::change::Change;
use crate::error::Error;
use crate::output::Document;
use crate::output::view::removal::Done;
use crate::session::Session;

/// Delete a claim; its address becomes free after the cooling period. Refused while a pod has the
/// address
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  berthctl claim delete default/shop/db-0 --reason 'shop closed'"
)]
pub struct Delete {
    /// The claim's name, [CLUSTER/]NAMESPACE/POD
    #[arg(value_parser = super::name::parse)]
    name: String,
    /// Confirm that the pod that has the address is gone, and delete the claim anyway; recorded in
    /// the history
    #[arg(long)]
    override_holder: bool,
    #[command(flatten)]
    change: Change,
}

// === impl Delete ===

impl Delete {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let request = v1::DeleteClaimRequest {
            change: Some(self.change.to_wire()),
            name: self.name.clone(),
            override_holder: self.override_holder,
            claim_id: 0,
        };
        let response = session.client().delete_claim(request).await?;
        Ok(Box::new(Done::deleted(
            "claim",
            self.name,
            response.revision,
        )))
    }
}
