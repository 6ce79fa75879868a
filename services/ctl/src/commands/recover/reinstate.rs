//! Implements `berthctl recover reinstate`, which makes the agents accept the old cluster again
//! after a mistaken restore.

use berth_proto::v1;
use clap::Args;

use berthctl_common::error::Error;
use berthctl_common::options::change::Change;
use berthctl_common::output::Document;
use berthctl_common::output::view::recovery::Reinstated;
use berthctl_common::session::Session;

/// After a mistaken restore, make the agents accept the old cluster again
///
/// Stop the restored servers first, and send this command to the old servers. The nodes then report
/// all their pods, including those that started under the restored cluster. From then on, the nodes
/// refuse the restored cluster. New pods wait for those reports.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  berthctl recover reinstate 5f0c1e9a --reason 'the wrong backup was restored'"
)]
pub struct Reinstate {
    /// The old cluster's id, as `berthctl check` and the agents' logs show it
    cluster_id: String,
    #[command(flatten)]
    change: Change,
}

impl Reinstate {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let request = v1::ReinstateRequest {
            change: Some(self.change.to_wire()),
            cluster_id: self.cluster_id,
        };
        Ok(Box::new(Reinstated(
            session.client().reinstate(request).await?,
        )))
    }
}
