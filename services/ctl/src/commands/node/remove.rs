//! Implements `berthctl node remove`, which removes a node from the ledger.

use berth_proto::v1;
use clap::Args;

use berthctl_common::error::Error;
use berthctl_common::options::change::Change;
use berthctl_common::output::Document;
use berthctl_common::output::view::removal::Done;
use berthctl_common::session::Session;

/// Remove a node. Fails while its pods have addresses, unless you pass --confirmed-dead
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  berthctl node remove worker-1 --confirmed-dead --reason 'instance released'"
)]
pub struct Remove {
    /// The node's name
    name: String,
    /// Confirm that nothing runs on the node any more, and release its addresses. The history
    /// records the confirmation
    #[arg(long)]
    confirmed_dead: bool,
    #[command(flatten)]
    change: Change,
}

// === impl Remove ===

impl Remove {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let request = v1::RemoveNodeRequest {
            change: Some(self.change.to_wire()),
            name: self.name.clone(),
            confirmed_dead: self.confirmed_dead,
        };
        let response = session
            .client_with_long_timeout()
            .remove_node(request)
            .await?;
        Ok(Box::new(Done::deleted(
            "node",
            self.name,
            response.revision,
        )))
    }
}
