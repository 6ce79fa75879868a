//! Implements `berthctl member promote`, which turns a Raft learner into a voter.

use berth_proto::v1;
use clap::Args;

use berthctl_common::error::Error;
use berthctl_common::options::change::Change;
use berthctl_common::output::Document;
use berthctl_common::output::view::member::Changed;
use berthctl_common::session::Session;

/// Turn a learner into a voter, once it has caught up. Servers started without --learner are
/// promoted automatically
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  berthctl member promote standby-1 --reason 'berth-2 is slow'")]
pub struct Promote {
    /// The learner's name or id
    member: String,
    #[command(flatten)]
    change: Change,
}

// === impl Promote ===

impl Promote {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let request = v1::PromoteMemberRequest {
            change: Some(self.change.to_wire()),
            member: self.member.clone(),
            replaces: String::new(),
        };
        let answer = session.client().promote_member(request).await?;
        Ok(Box::new(Changed {
            done: "promoted",
            member: self.member,
            answer,
        }))
    }
}
