//! Implements `berthctl claim move`, which moves a claim to another vSwitch and gives it a new
//! address.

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

Within its vSwitch's zone, a claim's address follows the pod from node to node automatically, so you do not need this command there.
An address cannot leave its vSwitch. To let the pod run in another zone, this command gives the claim a DIFFERENT ADDRESS and releases
the old one. It is refused while a pod has the address: delete that pod first, or scale its workload to 0.

If the claim's own vSwitch has gained an IP family that the claim lacks, name that vSwitch. The claim then keeps its address, and gains a
second one.";

/// Move a claim to another vSwitch, for example in another zone; it gets a different address
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Move {
    /// The claim's name, [CLUSTER/]NAMESPACE/POD
    #[arg(value_parser = super::name::parse)]
    name: String,
    /// The vSwitch that the new address comes from
    #[arg(long, value_name = "NAME")]
    vswitch: String,
    /// The new address, or a range to choose from; at most one per IP family [default: any free
    /// address]
    #[arg(long = "address", value_name = "ADDRESS")]
    addresses: Vec<String>,
    #[command(flatten)]
    change: Change,
}

// === impl Move ===

impl Move {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let request = v1::MoveClaimRequest {
            change: Some(self.change.to_wire()),
            name: self.name,
            vswitch: self.vswitch,
            addresses: self.addresses,
        };
        let claim = session
            .client_with_long_timeout()
            .move_claim(request)
            .await?;
        Ok(Box::new(claim))
    }
}
