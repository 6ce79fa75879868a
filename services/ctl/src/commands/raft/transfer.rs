//! Implements `berthctl raft transfer`, which makes another server the leader.

use berth_proto::v1;
use clap::Args;

use berthctl_common::error::Error;
use berthctl_common::options::change::Change;
use berthctl_common::output::Document;
use berthctl_common::session::Session;

/// Make another server the leader, for example before maintenance of the leader's machine
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  berthctl raft transfer\n  berthctl raft transfer --to 2 --reason 'kernel update'"
)]
pub struct Transfer {
    /// The new leader's member ID, as shown by `berthctl raft status` [default: the member with the
    /// most up-to-date log]
    #[arg(long, value_name = "ID", value_parser = clap::value_parser!(u64).range(1..), allow_negative_numbers = true)]
    to: Option<u64>,
    #[command(flatten)]
    change: Change,
}

// === impl Transfer ===

impl Transfer {
    /// Asks the leader to transfer the leadership, and returns the new leader.
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let request = v1::TransferLeadershipRequest {
            to_member_id: self.to.unwrap_or(0),
            reason: self.change.reason_or_default(),
        };
        let response = session.client().transfer_leadership(request).await?;
        Ok(Box::new(response))
    }
}
