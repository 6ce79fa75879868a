//! Implements `berthctl raft status`, which shows each server's Raft role and log position.

use clap::Args;

use berthctl_common::error::Error;
use berthctl_common::output::Document;
use berthctl_common::output::view::raft::RaftStatus;
use berthctl_common::session::Session;

/// Show the Raft leader, the followers, and each server's log position
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  berthctl raft status -o json | jq .leader_id")]
pub struct Status {}

// === impl Status ===

impl Status {
    /// Asks each configured endpoint for its own view of the cluster. Endpoints that do not respond
    /// are listed as unreachable. Fails only if none responds.
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let mut views = Vec::new();
        let mut unreachable = Vec::new();
        for (endpoint, answer) in session.each_cluster_status().await {
            match answer {
                Ok(view) => views.push((endpoint, view)),
                Err(error) => unreachable.push((endpoint, error)),
            }
        }
        match unreachable.pop() {
            Some((_, error)) if views.is_empty() => Err(error),
            last => {
                unreachable.extend(last);
                Ok(Box::new(RaftStatus::new(views, unreachable)))
            }
        }
    }
}
