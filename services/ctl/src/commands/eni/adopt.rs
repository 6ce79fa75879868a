//! Implements `berthctl eni adopt`, which adds an ENI that exists in the cloud to the ledger.

use berth_proto::v1;
use clap::Args;

use berthctl_common::error::Error;
use berthctl_common::options::change::Change;
use berthctl_common::output::Document;
use berthctl_common::session::Session;

const EXAMPLES: &str = "\
Example:
  berthctl eni adopt eni-0abc --reason 'created after the backup'

Make sure first that no other cluster uses the ENI, such as the original of a drill. Berth then treats it as its own, and deletes it once
no pod or claim has an address on it.";

/// Take over an ENI that `check --cloud` lists as "orphan" or "unowned". For an ENI that Berth
/// already knows, take over the addresses that Berth has not recorded
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Adopt {
    /// The cloud's id of the ENI
    eni: String,
    #[command(flatten)]
    change: Change,
}

impl Adopt {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let request = v1::AdoptEniRequest {
            change: Some(self.change.to_wire()),
            eni: self.eni,
        };
        Ok(Box::new(session.client().adopt_eni(request).await?))
    }
}
