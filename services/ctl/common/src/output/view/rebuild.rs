//! Displays the plan and the result of `kubectl berth restore` and `kubectl berth recover`.

use berth_proto::v1;
use serde::Serialize;
use serde_json::Value;

use super::moment;
use crate::output::Document;
use crate::output::table;

/// The maximum number of nodes that the plan lists by name, since a cluster may have thousands.
const NODES_SHOWN_MAX: usize = 20;

/// The plan of a restore or recovery, which is shown to the user for confirmation.
#[derive(Debug, Default, Serialize)]
pub struct Plan {
    /// A description of the backup or volume from which the new cluster will be created.
    pub source: String,
    /// The other backups or volumes that were found.
    pub alternatives: Vec<String>,
    /// Descriptions of any data that is newer than `source`. Each entry says why the plan does not
    /// use that data.
    pub newer: Vec<String>,
    /// The number of servers that the new cluster will have.
    pub replicas: u64,
    /// The detailed plan that `berthd` produced, as JSON.
    pub recovery: Value,
}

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
        let waiting = plan["waits_for"].as_array().into_iter().flatten();
        let mut nodes: Vec<&str> = waiting.filter_map(|entry| entry["node"].as_str()).collect();
        if nodes.len() > NODES_SHOWN_MAX {
            nodes.truncate(NODES_SHOWN_MAX);
            nodes.push("and more");
        }
        let known_until = moment(plan["known_until_wall_ms"].as_u64().unwrap_or_default());
        let copied = plan["copy_wall_ms"]
            .as_u64()
            .map(moment)
            .map(|time| format!("; claims and settings are those of Kubernetes' copy from {time}"));
        let facts = table::fields(&[
            ("from", self.source.clone()),
            (
                "cluster",
                plan["former_cluster_id"]
                    .as_str()
                    .unwrap_or_default()
                    .into(),
            ),
            (
                "last change",
                format!("{known_until}, revision {}", plan["follows_revision"]),
            ),
            (
                "keeps",
                format!(
                    "{} allocations, {} claims{}",
                    plan["allocations_kept"],
                    plan["claims_kept"],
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
