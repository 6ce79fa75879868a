//! The plan of `kubectl berth restore` and `recover`, and what came of it.

use berth_proto::v1;
use serde::Serialize;
use serde_json::Value;

use super::moment;
use crate::output::Document;
use crate::output::table;

/// A cluster may have thousands.
const NODES_SHOWN_MAX: usize = 20;

/// What would be done.
#[derive(Debug, Default, Serialize)]
pub struct Plan {
    /// The backup or volume that the new cluster is made from.
    pub source: String,
    /// The others that were found.
    pub alternatives: Vec<String>,
    /// The data that are newer than the source, and why each is not used.
    pub newer: Vec<String>,
    /// How many servers there will be.
    pub replicas: u64,
    /// The plan of `berthd`.
    pub recovery: Value,
}

/// The servers run again.
#[derive(Debug, Serialize)]
pub struct Rebuilt {
    /// Nodes of Kubernetes whose agents have not come to the new cluster.
    pub unregistered_nodes: Vec<String>,
    /// As `berthctl recover status`.
    #[serde(flatten)]
    pub status: v1::GetRecoveryResponse,
}

/// The other ledgers that the cluster goes on without.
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
        let mut nodes: Vec<&str> = waiting.filter_map(|one| one["node"].as_str()).collect();
        if nodes.len() > NODES_SHOWN_MAX {
            nodes.truncate(NODES_SHOWN_MAX);
            nodes.push("and more");
        }
        let known_until = moment(plan["known_until_wall_ms"].as_u64().unwrap_or_default());
        let copied = plan["copy_wall_ms"].as_u64().map(moment);
        let copied = copied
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

    fn holds(&self) -> bool {
        self.status.holds()
    }
}
