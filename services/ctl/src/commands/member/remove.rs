//! Implements `berthctl member remove`, which permanently removes a server from the cluster.

use berth_proto::v1;
use clap::Args;

use berthctl_common::error::Error;
use berthctl_common::options::change::Change;
use berthctl_common::output::Document;
use berthctl_common::output::view::member::Changed;
use berthctl_common::session::Session;

/// Remove a server permanently; its data directory cannot be used again
///
/// If it is the leader, it transfers the leadership first. Refused if the remaining live members
/// would not form a quorum.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  berthctl member remove berth-5 --reason 'back to three'")]
pub struct Remove {
    /// The member's name or id
    member: String,
    /// Remove the member even if the quorum then depends on members that have not responded
    /// recently
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    change: Change,
}

// === impl Remove ===

impl Remove {
    /// Asks the leader to remove the member. If the member is the leader itself, it transfers the
    /// leadership first and the request goes to the new leader.
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let request = v1::RemoveMemberRequest {
            change: Some(self.change.to_wire()),
            member: self.member.clone(),
            force: self.force,
        };
        let answer = session.client().remove_member(request).await?;
        Ok(Box::new(Changed {
            done: "removed",
            member: self.member,
            answer,
        }))
    }
}
