//! Implements `berthctl version show`, which prints the cluster version and the versions that each
//! server supports.

use clap::Args;

use berthctl_common::error::Error;
use berthctl_common::output::Document;
use berthctl_common::output::view::version::Versions;
use berthctl_common::session::Session;

/// Show the cluster version, the versions that each server supports, and why the cluster version
/// has not been raised yet
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  berthctl version show -o json | jq .cluster_version")]
pub struct Show {}

// === impl Show ===

impl Show {
    /// Asks any server who the leader is, and then queries the leader. Only the leader can explain
    /// why the cluster version has not been raised yet.
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let first = session.client().cluster_status(Default::default()).await?;
        let leader = first
            .members
            .iter()
            .find(|member| member.id == first.leader_id);
        let elsewhere = leader.filter(|_| first.leader_id != first.member_id);
        let endpoint = elsewhere.map(|member| member.client_endpoint.clone());
        let view = match endpoint.filter(|endpoint| !endpoint.is_empty()) {
            None => first,
            // If the leader cannot be reached from here, use the first server's answer instead.
            Some(endpoint) => session.cluster_status_of(&endpoint).await.unwrap_or(first),
        };
        Ok(Box::new(Versions::from(view)))
    }
}
