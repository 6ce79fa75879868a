//! Implements `berthctl version raise`, which raises the cluster version manually.

use berth_proto::v1;
use clap::Args;

use berthctl_common::error::Error;
use berthctl_common::options::change::Change;
use berthctl_common::output::Document;
use berthctl_common::session::Session;

/// Raise the cluster version now, instead of waiting for it to rise automatically after an upgrade.
/// It cannot be lowered again
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  berthctl version raise --to 2 --reason 'upgrade verified'")]
pub struct Raise {
    /// The new cluster version; every server must support it
    #[arg(long, value_name = "VERSION")]
    to: u32,
    #[command(flatten)]
    change: Change,
}

// === impl Raise ===

impl Raise {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let request = v1::SetClusterVersionRequest {
            change: Some(self.change.to_wire()),
            to: self.to,
        };
        let response = session.client().set_cluster_version(request).await?;
        Ok(Box::new(response))
    }
}
