//! Implements `berthctl claim delete`, which deletes a claim and frees its static address.

use berth_proto::v1;
use clap::Args;

use berthctl_common::error::Error;
use berthctl_common::options::change::Change;
use berthctl_common::output::Document;
use berthctl_common::output::view::removal::Done;
use berthctl_common::session::Session;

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
            ends_with_pod: false,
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
