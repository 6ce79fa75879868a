//! Implements `berthctl policy delete`, which deletes a PodNetworking rule.

use berth_proto::v1;
use clap::Args;

use berthctl_common::error::Error;
use berthctl_common::options::change::Change;
use berthctl_common::output::Document;
use berthctl_common::output::view::removal::Done;
use berthctl_common::session::Session;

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
