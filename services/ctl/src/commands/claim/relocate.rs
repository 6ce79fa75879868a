//! Implements `berthctl claim move`, which gives a claim another address.

use berth_proto::v1;
use clap::Args;

use berthctl_common::error::Error;
use berthctl_common::options::change::Change;
use berthctl_common::output::Document;
use berthctl_common::session::Session;

const EXAMPLES: &str = "\
Examples:
  berthctl claim move shop/db-0 --vswitch pods-i --reason 'zone h is being retired'
  berthctl claim move shop/db-0 --vswitch pods-i --address 10.1.3.10-10.1.3.20
  berthctl claim move shop/db-0 --cancel

A claim's address follows its pod from node to node automatically, so you do not need this command for that. This command gives the claim a
DIFFERENT ADDRESS, for example in another zone or in an announced range, and releases the old one.

A running pod keeps its address. The new one becomes the claim's next address, which Berth holds at once. It takes effect when the pod is
replaced, so restart the workload afterwards. A claim without a pod moves at once.

If the claim's own vSwitch has gained an IP family that the claim lacks, name that vSwitch. The claim then keeps its address, and gains a
second one.";

/// Give a claim a different address, at once or when its pod is replaced
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Move {
    /// The claim's name, [CLUSTER/]NAMESPACE/POD
    #[arg(value_parser = super::name::parse)]
    name: String,
    /// The vSwitch that the new address comes from
    #[arg(long, value_name = "NAME", required_unless_present = "cancel")]
    vswitch: Option<String>,
    /// The new address, or a range to choose from; at most one per IP family [default: any free
    /// address]
    #[arg(long = "address", value_name = "ADDRESS")]
    addresses: Vec<String>,
    /// Cancel the claim's next address, so that it keeps its present one
    #[arg(long, conflicts_with_all = ["vswitch", "addresses"])]
    cancel: bool,
    #[command(flatten)]
    change: Change,
}

// === impl Move ===

impl Move {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let client = session.client_with_long_timeout();
        let mut request = v1::MoveClaimRequest {
            change: Some(self.change.to_wire()),
            name: self.name.clone(),
            vswitch: self.vswitch.unwrap_or_default(),
            addresses: self.addresses,
            ..v1::MoveClaimRequest::default()
        };
        if self.cancel {
            let name = self.name;
            let claim = client
                .get_claim(v1::GetClaimRequest { name, stale: false })
                .await?;
            if claim.next_addresses.is_empty() {
                return Ok(Box::new(claim));
            }
            request.vswitch = claim.vswitch;
            request.addresses = claim.addresses;
        }
        let claim = client.move_claim(request).await?;
        Ok(Box::new(claim))
    }
}
