//! Implements `berthctl member list`, which lists the servers with their roles and health.

use berth_proto::v1;
use clap::Args;

use berthctl_common::error::Error;
use berthctl_common::options::freshness::Freshness;
use berthctl_common::output::Document;
use berthctl_common::session::Session;

/// List the servers with their roles and health, as the leader currently sees them
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  berthctl member list -o json | jq '.members[] | select(.role == \"voter\").name'"
)]
pub struct List {
    #[command(flatten)]
    freshness: Freshness,
}

// === impl List ===

impl List {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let response = session
            .client()
            .list_members(v1::ListMembersRequest {
                stale: self.freshness.stale,
            })
            .await?;
        Ok(Box::new(response))
    }
}
