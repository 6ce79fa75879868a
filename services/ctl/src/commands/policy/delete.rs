//! Implements `berthctl policy delete`, which deletes a PodNetworking rule.

use berth_proto::v1;
use clap::Args;

use crate::commands::options::change::Change;
use crate::error::Error;
use crate::output::Document;
use crate::output::view::removal::Done;
use crate::session::Session;

/// Delete a PodNetworking rule. Running pods keep their addresses
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  berthctl policy delete db --reason 'moved to claims'")]
pub struct Delete {
    /// The rule's name
    name: String,
    #[command(flatten)]
    change: Change,
}

// === impl Delete ===

impl Delete {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let request = v1::DeletePodNetworkingRequest {
            change: Some(self.change.to_wire()),
            name: self.name.clone(),
        };
        let response = session.client().delete_pod_networking(request).await?;
        Ok(Box::new(Done::deleted(
            "PodNetworking",
            self.name,
            response.revision,
        )))
    }
}
