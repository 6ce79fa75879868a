//! The ConfigMap in which the operator says what it has found. berthctl can read it while no server answers.

use serde::{Deserialize, Serialize};

use crate::Summary;

/// The ConfigMap's name.
pub const CONFIG_MAP: &str = "berth-disks";
/// The key with a JSON list of [`Location`].
pub const FOLDERS: &str = "folders";
/// The key that says why there is no leader, and what to do.
pub const WAITING: &str = "waiting";
/// The key with one word for each other ledger that a person must decide about.
pub const UNDECIDED: &str = "undecided";
/// The key to which berthctl adds those words.
pub const DECIDED: &str = "decided";

/// A folder with data, on some node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Location {
    pub node: String,
    pub path: String,
    pub summary: Option<Summary>,
    /// The data belong to an earlier installation, or to a cluster that has replaced the running one.
    pub is_other_ledger: bool,
}
