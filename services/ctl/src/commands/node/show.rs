//! Implements `berthctl node show`, which prints the details of one node.

use berth_proto::v1;
use clap::Args;
use serde::Serialize;

use berthctl_common::error::Error;
use berthctl_common::options::freshness::Freshness;
use berthctl_common::output::Document;
use berthctl_common::output::listing::Rows;
use berthctl_common::session::Session;

/// Show a node's identity, limits and address usage
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  berthctl node show worker-1")]
pub struct Show {
    /// The node's name
    name: String,
    #[command(flatten)]
    freshness: Freshness,
}

#[derive(Serialize)]
#[serde(transparent)]
struct Shown {
    node: v1::Node,
    /// The warnings and notes that the node's agent has reported about its network.
    #[serde(skip)]
    notes: Vec<v1::NetworkProblem>,
}

// === impl Show ===

impl Show {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let request = v1::GetNodeRequest {
            name: self.name,
            stale: self.freshness.stale,
        };
        let node = session.client().get_node(request).await?;
        let mut notes = Vec::new();
        // Add the agent's warnings if possible. Only the leader has them, and the node is still
        // shown if they cannot be fetched.
        if !self.freshness.stale {
            // Fetch only the session of this node's agent. The server sorts sessions by node ID,
            // and returns those after the ID in `page_token`. If this node has no session, we might
            // get another node's session, which is filtered out below.
            let request = v1::ListSessionsRequest {
                page_size: 1,
                page_token: node.id.saturating_sub(1).to_string(),
                stale: false,
            };
            let listed = session
                .client()
                .list_sessions(request)
                .await
                .unwrap_or_default();
            let own = listed
                .sessions
                .into_iter()
                .filter(|row| row.node == node.name);
            notes.extend(own.flat_map(|row| row.network_problems));
        }
        Ok(Box::new(Shown { node, notes }))
    }
}

impl Document for Shown {
    fn text(&self) -> String {
        let mut text = self.node.text();
        for note in &self.notes {
            text += &format!("\n\n{}: {}", note.reason, note.message);
        }
        text
    }

    fn listed(&self) -> Option<Rows> {
        self.node.listed()
    }
}
