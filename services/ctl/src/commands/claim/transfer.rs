//! Implements `berthctl claim transfer`, which gives a claim and its addresses to a pod with
//! another name. The claim can also go to a key, which pods request with the annotation
//! `berth.io/claim`.

use berth_proto::v1;
use clap::Args;

use berthctl_common::error::Error;
use berthctl_common::options::change::Change;
use berthctl_common::output::Document;
use berthctl_common::session::Session;

const EXAMPLES: &str = "\
Examples:
  berthctl claim transfer shop/db-0 shop/primary-0 --reason 'the StatefulSet was renamed'
  berthctl claim transfer shop/db-0 shop/key=db

The last example gives the claim to any one pod at a time in the namespace that has the annotation berth.io/claim=db.
The transfer is refused while a pod has the address: delete that pod first.";

/// Transfer a claim and its addresses to another pod name, or to a key
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Transfer {
    /// The claim's name, [CLUSTER/]NAMESPACE/POD
    #[arg(value_parser = super::name::parse)]
    name: String,
    /// The new owner, [CLUSTER/]NAMESPACE/POD, or key=KEY in place of POD. It must not have a claim
    /// already
    #[arg(value_parser = super::name::parse)]
    to: String,
    /// Confirm that the pod that has the address is gone; recorded in the history. If it is still
    /// running, two pods will have the same address
    #[arg(long)]
    override_holder: bool,
    #[command(flatten)]
    change: Change,
}

// === impl Transfer ===

impl Transfer {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let request = v1::TransferClaimRequest {
            change: Some(self.change.to_wire()),
            name: self.name,
            to: self.to,
            override_holder: self.override_holder,
        };
        let claim = session.client().transfer_claim(request).await?;
        Ok(Box::new(claim))
    }
}
