//! Defines the ConfigMap in which the operator publishes the server data that it has found on the
//! nodes. berthctl can read this ConfigMap even when no server is reachable.

use serde::{Deserialize, Serialize};

use crate::Summary;

/// The name of the ConfigMap that lists the server data found on the nodes.
pub const CONFIG_MAP: &str = "berth-disks";
/// The ConfigMap key that holds a JSON list of [`Location`].
pub const FOLDERS: &str = "folders";
/// The ConfigMap key whose text explains why the cluster has no leader, and what to do about it.
pub const WAITING: &str = "waiting";
/// The ConfigMap key that lists the data found on disk which belongs to other Berth clusters. An
/// administrator must decide what happens to that data. Each cluster is listed as a one-word
/// identifier.
pub const UNDECIDED: &str = "undecided";
/// The ConfigMap key that lists the entries of [`UNDECIDED`] which an administrator has dealt with.
/// berthctl adds them.
pub const DECIDED: &str = "decided";

/// The name of the ConfigMap in which the operator records the raft members.
pub const MEMBERS: &str = "berth-members";
/// The key under which the operator stores its JSON record of the servers, in the ConfigMaps
/// `berth-members` and `berth-hosts`. The servers mount `berth-hosts`, so this key is also a file
/// name in their pods.
pub const RECORD: &str = "record";

/// Parses the JSON text of the operator's [`RECORD`], and returns the newest cluster that the
/// operator knows of.
pub fn recorded_cluster(record: &str) -> Option<Summary> {
    let record: serde_json::Value = serde_json::from_str(record).ok()?;
    Summary::deserialize(record.get("cluster")?).ok()
}

/// The node and path of a folder that contains server data.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Location {
    pub node: String,
    pub path: String,
    pub summary: Option<Summary>,
    /// True if the data does not belong to the running cluster. It comes from an earlier
    /// installation, or from a cluster that replaced the running one in a recovery.
    pub is_other_ledger: bool,
}
