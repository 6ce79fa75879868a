//! Implements `berthctl pool delete`, which deletes a node pool.

use berth_proto::v1;
use clap::Args;

use berthctl_common::error::Error;
use berthctl_common::options::change::Change;
use berthctl_common::output::Document;
use berthctl_common::output::view::removal::Done;
use berthctl_common::session::Session;

/// Delete a node pool. Fails while the pool has nodes
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  berthctl pool delete web --reason 'moved to web-large'")]
pub struct Delete {
    /// The pool's name
    name: String,
    #[command(flatten)]
    change: Change,
}

// === impl Delete ===

impl Delete {
    /// Asks the leader to delete the pool. The leader refuses if the pool still has nodes.
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let request = v1::DeleteNodePoolRequest {
            change: Some(self.change.to_wire()),
            name: self.name.clone(),
        };
        let response = session.client().delete_node_pool(request).await?;
        Ok(Box::new(Done::deleted(
            "node pool",
            self.name,
            response.revision,
        )))
    }
}
