//! Compares what two backups contain, so that a restore does not take an empty one by mistake.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Summarizes the ledger in a backup. The field names appear in JSON output, so they must
/// not be changed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupContents {
    /// The time at which the ledger was created, in ms since 1970, or 0 if unknown. It
    /// distinguishes two installations with the same cluster id.
    pub founded_wall_ms: u64,
    /// The ledger's cluster version, which determines the releases that can restore the backup.
    pub cluster_version: u32,
    /// The number of claims. A claim reserves a static address for a workload.
    pub claims: u64,
    /// The number of allocations, each of which assigns addresses to a pod.
    pub allocations: u64,
}

impl BackupContents {
    /// Returns true if the user may want this backup instead of `chosen`, even if it is older.
    ///
    /// This backup must have more claims than `chosen`, or as many claims and more allocations. If
    /// both are backups of the same ledger, `chosen` must also lack all claims, or be entirely
    /// empty. That condition does not apply to a backup of another ledger, because a new
    /// installation is never quite empty: Kubernetes' own pods get addresses at once.
    pub fn has_data_missing_from(&self, chosen: &Self) -> bool {
        let has_more = (self.claims, self.allocations) > (chosen.claims, chosen.allocations);
        let is_chosen_empty = chosen.claims == 0 && (self.claims > 0 || chosen.allocations == 0);
        has_more && (is_chosen_empty || self.founded_wall_ms != chosen.founded_wall_ms)
    }
}

impl fmt::Display for BackupContents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let claims = self.claims;
        write!(f, "{claims} claims and {} allocations", self.allocations)
    }
}
