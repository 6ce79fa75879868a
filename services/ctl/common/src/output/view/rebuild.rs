//! Displays the plan and the result of `kubectl berth restore` and `kubectl berth recover`.

use berth_proto::v1;
use berthctl_planner::Plan;
use serde::Serialize;

use super::moment;
use crate::output::Document;
use crate::output::table;

/// The maximum number of nodes that the plan lists by name, since a cluster may have thousands.
const NODES_SHOWN_MAX: usize = 20;

/// The result of a restore or recovery, once the servers are running again.
#[derive(Debug, Serialize)]
pub struct Rebuilt {
    /// The Kubernetes Nodes that have not registered with the new cluster yet.
    pub unregistered_nodes: Vec<String>,
    /// The recovery's status, as `berthctl recover status` shows it.
    #[serde(flatten)]
    pub status: v1::GetRecoveryResponse,
}

/// The result of `--other-ledger dismiss`. It lists the other ledgers that were found on the nodes,
/// which the user has told Berth to ignore.
#[derive(Debug, Serialize)]
pub struct Dismissed {
    pub dismissed: Vec<String>,
}

impl Document for Dismissed {
    fn text(&self) -> String {
        format!(
            "Berth goes on without {}; the data stay until you delete them",
            self.dismissed.join(", ")
        )
    }
}

impl Document for Plan {
    fn text(&self) -> String {
        let plan = &self.recovery;
        let mut nodes = Vec::from_iter(plan.waits_for.iter().map(|waiting| waiting.node.as_str()));
        if nodes.len() > NODES_SHOWN_MAX {
            nodes.truncate(NODES_SHOWN_MAX);
            nodes.push("and more");
        }
        let known_until = moment(plan.known_until_wall_ms);
        let copied = plan
            .copy_wall_ms
            .map(moment)
            .map(|time| format!("; claims and settings are those of Kubernetes' copy from {time}"));
        let facts = table::fields(&[
            ("from", self.source.clone()),
            ("cluster", plan.former_cluster_id.clone()),
            (
                "last change",
                format!("{known_until}, revision {}", plan.follows_revision),
            ),
            (
                "keeps",
                format!(
                    "{} allocations, {} claims{}",
                    plan.allocations_kept,
                    plan.claims_kept,
                    copied.unwrap_or_default()
                ),
            ),
            ("nodes", nodes.join(", ")),
        ]);
        let mut text = format!(
            "{facts}\n\n\
             1. Stop the servers. Running pods keep their addresses.\n\
             2. Delete the servers' PersistentVolumeClaims. The volumes and their data are kept.\n\
             3. Write the new cluster's data to a new volume, and start {} server(s).\n\
             4. Wait for each node to report its pods. New pods get no addresses until all nodes have reported and you have\n   \
             confirmed that no unknown node runs pods.",
            self.replicas
        );
        if !self.alternatives.is_empty() {
            text += &format!("\n\nAlso found:\n  {}", self.alternatives.join("\n  "));
        }
        if !self.newer.is_empty() {
            text += &format!(
                "\n\nWarning: this plan does not use these newer data:\n  {}",
                self.newer.join("\n  ")
            );
        }
        text
    }
}

impl Document for Rebuilt {
    fn text(&self) -> String {
        let mut text = self.status.text();
        if !self.unregistered_nodes.is_empty() {
            text += &format!(
                "\n\nThese Kubernetes Nodes have not registered with Berth yet. Do not run `recover confirm --unknown-nodes` \
                 until they have reported, unless they run no pods:\n  {}",
                self.unregistered_nodes.join(", ")
            );
        }
        text
    }

    fn is_success(&self) -> bool {
        self.status.is_success()
    }
}
