//! Implements `berthctl eni delete`, which deletes a detached ENI that is not in the ledger.

use berth_proto::v1;
use clap::Args;

use berthctl_common::error::Error;
use berthctl_common::options::change::Change;
use berthctl_common::output::Document;
use berthctl_common::output::view::removal::Done;
use berthctl_common::session::Session;

const EXAMPLES: &str = "\
Example:
  berthctl eni delete eni-0abc --reason 'left by the old installation'

Make sure first that no other cluster keeps static addresses on the ENI, such as the original of a drill.";

/// Delete a detached ENI that `check --cloud` lists as "orphan" or "unowned". Fails if one of the
/// ENI's addresses belongs to a claim
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Delete {
    /// The cloud's id of the ENI
    eni: String,
    #[command(flatten)]
    change: Change,
}

impl Delete {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let request = v1::DeleteEniRequest {
            change: Some(self.change.to_wire()),
            eni: self.eni.clone(),
        };
        let response = session.client().delete_eni(request).await?;
        Ok(Box::new(Done::deleted("ENI", self.eni, response.revision)))
    }
}
