//! Implements `berthctl member add`, which prints the command that starts a new server and joins it
//! to the cluster.

use berth_proto::v1;
use clap::Args;

use berthctl_common::error::Error;
use berthctl_common::output::Document;
use berthctl_common::output::view::member::Joining;
use berthctl_common::session::Session;

/// Check that a new server can be added, and print the command that starts it on its machine
///
/// This changes nothing. A new server joins by itself when it first starts, so the cluster needs no
/// preparation, and nothing is left behind if it never starts.
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  berthctl member add berth-4\n  berthctl member add standby-1 --learner"
)]
pub struct Add {
    /// The new member's name, which must be unique
    name: String,
    /// Keep the new member as a learner, which replicates all data but does not vote, until you run
    /// `berthctl member promote`
    #[arg(long)]
    learner: bool,
}

// === impl Add ===

impl Add {
    /// Fetches the member list to check that the name is unused, and returns the instructions for
    /// joining those members.
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let members = session
            .client()
            .list_members(v1::ListMembersRequest::default())
            .await?;
        let mut known = members.members.iter();
        if let Some(known) = known.find(|member| member.name == self.name) {
            return Err(Error::MemberKnown {
                name: self.name,
                role: known.role.clone(),
            });
        }
        Ok(Box::new(Joining::new(self.name, self.learner, &members)))
    }
}
