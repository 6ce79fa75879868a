//! Implements `berthctl claim release`. With it, a user confirms that a claim's previous pod is
//! gone, so that the next pod can have the address.

use berth_proto::v1;
use clap::Args;

use berthctl_common::error::Error;
use berthctl_common::options::change::Change;
use berthctl_common::output::Document;
use berthctl_common::session::Session;

const EXAMPLES: &str = "\
Example:
  berthctl claim release shop/db-0 --confirmed-gone --reason 'worker-3 was unplugged'

Use this when a pod is waiting for its static address because Berth cannot prove that the previous pod is gone, and you know that it is.
`berthctl claim show` shows what the claim is waiting for. If the previous pod is still running, two pods will have the same address; with
fencing `lease`, its node cuts it off first if that node is reachable. To delete the claim itself, use `berthctl claim delete`.";

/// Confirm that a claim's previous pod is gone, so that its replacement gets the address
/// immediately
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Release {
    /// The claim's name, [CLUSTER/]NAMESPACE/POD
    #[arg(value_parser = super::name::parse)]
    name: String,
    /// Confirm that the previous pod is no longer running; recorded in the history
    #[arg(long, required = true)]
    confirmed_gone: bool,
    #[command(flatten)]
    change: Change,
}

// === impl Release ===

impl Release {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let request = v1::ReleaseClaimRequest {
            change: Some(self.change.to_wire()),
            name: self.name,
            confirmed_gone: self.confirmed_gone,
        };
        let claim = session.client().release_claim(request).await?;
        Ok(Box::new(claim))
    }
}
