//! Implements `berthctl member replace`, which swaps a voting server for a learner in one step.

use berth_proto::v1;
use clap::Args;

use berthctl_common::error::Error;
use berthctl_common::options::change::Change;
use berthctl_common::output::Document;
use berthctl_common::output::view::member::Changed;
use berthctl_common::session::Session;

/// Replace a member with a learner in one step, so that the number of voters never drops
///
/// Use this for a member that has failed or must move to another machine. Start the new server
/// first, with --learner (`member add NAME --learner` prints the command), and wait until
/// `member list` shows that it has caught up.
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  berthctl member replace berth-2 --with berth-4 --reason 'its disk is broken'"
)]
pub struct Replace {
    /// The name or id of the member that leaves
    member: String,
    /// The name or id of the learner that takes its place
    #[arg(long = "with", value_name = "LEARNER")]
    learner: String,
    #[command(flatten)]
    change: Change,
}

// === impl Replace ===

impl Replace {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let request = v1::PromoteMemberRequest {
            change: Some(self.change.to_wire()),
            member: self.learner,
            replaces: self.member.clone(),
        };
        let answer = session.client().promote_member(request).await?;
        Ok(Box::new(Changed {
            done: "replaced",
            member: self.member,
            answer,
        }))
    }
}
