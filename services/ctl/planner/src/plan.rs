//! Defines the plan that the user confirms. `--output json` prints it, so its fields must not be
//! renamed.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// The plan of a restore or recovery, which is shown to the user for confirmation.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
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
    pub recovery: Recovery,
}

/// The detailed plan that `berthd` prints with `--plan`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Recovery {
    /// The id of the cluster that the source belongs to.
    pub former_cluster_id: String,
    /// The last revision that the source contains.
    pub follows_revision: u64,
    /// The time of the source's last change, in milliseconds since 1970.
    pub known_until_wall_ms: u64,
    /// The time of the copy in Kubernetes. It is set only if that copy will be applied.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub copy_wall_ms: Option<u64>,
    pub allocations_kept: u64,
    pub claims_kept: u64,
    /// The nodes that must report their pods before the new cluster assigns addresses.
    pub waits_for: Vec<WaitingNode>,
    /// The fields that berthctl only passes on to its JSON output.
    #[serde(flatten)]
    other_fields: Map<String, Value>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct WaitingNode {
    pub node: String,
    #[serde(flatten)]
    other_fields: Map<String, Value>,
}
