//! Defines the annotation on the servers' StatefulSet that lets a later run continue an interrupted
//! one. Other releases read and write the same JSON, so its fields must not be renamed.

use berth_conventions::rebuild::PROGRESS_MAX_AGE_S;
use serde::{Deserialize, Serialize};

/// How far a restore or recovery has progressed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Progress {
    /// The servers are stopped, and their PVCs may already have been deleted.
    Stopped {
        /// The volume or folder that was chosen as the source of the data: a PersistentVolume's
        /// name, or "HOSTNAME:PATH".
        survivor: Option<String>,
        /// True if the confirmed plan ignores the copy of the claims and settings. It is `None`
        /// until a plan is confirmed, and in the records of releases before 0.10.0.
        ignores_copy: Option<bool>,
    },
    /// The new cluster's data has been written for the first server, which may already have served
    /// requests.
    Starting,
}

/// The annotation's value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The StatefulSet's size before the command stopped the servers.
    pub replicas: u64,
    pub progress: Progress,
    /// The time at which this record was written, in seconds since 1970.
    pub written_s: u64,
}

impl Record {
    /// Returns true if this record still applies. It stops applying when it is older than
    /// `PROGRESS_MAX_AGE_S` and the StatefulSet is back at its full size. A user has then probably
    /// finished that run by hand, and the record would mislead a later run.
    pub(crate) fn is_current(&self, size: u64, now_s: u64) -> bool {
        size < self.replicas || now_s < self.written_s.saturating_add(PROGRESS_MAX_AGE_S)
    }
}
