//! Implements `berthctl recover confirm`. After a restore, Berth waits for each node to report its
//! pods. With this command, a user confirms instead that a node runs no pods that Berth does not
//! know.

use berth_proto::v1;
use clap::Args;

use berthctl_common::error::Error;
use berthctl_common::options::change::Change;
use berthctl_common::output::Document;
use berthctl_common::output::view::recovery::Confirmed;
use berthctl_common::session::Session;

/// After a restore or recovery, confirm that Berth knows all pods that run on a node
///
/// Use this only for a node without berth-agent; an agent reports by itself. If the node runs a pod
/// whose address is not in the backup, another pod can get the same address.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  berthctl recover confirm --node worker-7 --reason 'it has no agent and no new pod'\n  \
                  berthctl recover confirm --unknown-nodes --reason 'no node joined since the backup'"
)]
#[group(required = true, multiple = false, id = "whose", args = ["node", "unknown_nodes"])]
pub struct Confirm {
    /// The node's name
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    /// Confirm that no nodes joined after the backup, or that all of them have reported or are gone
    #[arg(long)]
    unknown_nodes: bool,
    #[command(flatten)]
    change: Change,
}

// === impl Confirm ===

impl Confirm {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let request = v1::ConfirmNodeRequest {
            change: Some(self.change.to_wire()),
            node: self.node.clone().unwrap_or_default(),
            unknown_nodes: self.unknown_nodes,
        };
        let response = session.client().confirm_node(request).await?;
        Ok(Box::new(Confirmed {
            node: self.node,
            answer: response,
        }))
    }
}
