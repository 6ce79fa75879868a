//! Implements `berthctl vswitch delete`, which deletes a subnet that is no longer in use.

use berth_proto::v1;
use clap::Args;

use berthctl_common::error::Error;
use berthctl_common::options::change::Change;
use berthctl_common::output::Document;
use berthctl_common::output::view::removal::Done;
use berthctl_common::session::Session;

/// Delete a vSwitch that is no longer in use. The warm (pre-allocated) addresses that nodes keep
/// from it are released automatically
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  berthctl vswitch delete zone-a --reason 'zone closed'")]
pub struct Delete {
    /// The vSwitch's name
    name: String,
    #[command(flatten)]
    change: Change,
}

// === impl Delete ===

impl Delete {
    /// Asks the leader to delete the vSwitch. The leader refuses if it still has allocations or
    /// claims.
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let request = v1::DeleteVSwitchRequest {
            change: Some(self.change.to_wire()),
            name: self.name.clone(),
        };
        let client = session.client_with_long_timeout();
        let response = client.delete_vswitch(request).await?;
        Ok(Box::new(Done::deleted(
            "vSwitch",
            self.name,
            response.revision,
        )))
    }
}
