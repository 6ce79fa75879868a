//! Identifies a ledger and a point in its history. Agents store this, so that they can detect when
//! the servers have lost data.

use super::Ledger;
use crate::event::Chain;
use crate::id::{ClusterId, Revision};

/// A point in one ledger's history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Position {
    /// The cluster's current ID.
    pub cluster: ClusterId,
    /// The cluster's original ID, before any restore.
    pub first_cluster: ClusterId,
    /// The time of installation in ms since 1970, or 0 if that was before cluster version 8.
    pub founded_wall_ms: u64,
    /// The time at which an administrator last restored or reinstated this cluster, or 0 if never.
    /// At that time, this cluster replaced all other clusters with the same original ID.
    pub restored_wall_ms: u64,
    /// The revision at which the last recovery began, or 0 if there was none.
    pub recovered: Revision,
    /// The latest revision.
    pub revision: Revision,
    /// The hash of the history up to that revision.
    pub chain: Chain,
    /// The number of registered nodes.
    pub nodes: usize,
}

impl Position {
    /// Returns the time at which this cluster was last installed, restored or reinstated. Of two
    /// clusters that come from the same installation, the one with the later time replaces the
    /// other.
    pub fn incarnation_ms(&self) -> u64 {
        self.founded_wall_ms.max(self.restored_wall_ms)
    }
}

impl Ledger {
    /// Returns the ledger's identity and current revision. This is cheap enough to call for every
    /// log entry.
    pub fn position(&self) -> Position {
        let recovery = self.recovery();
        let first = recovery.and_then(|row| row.former_cluster_ids().next());
        Position {
            cluster: self.cluster.clone(),
            first_cluster: first.unwrap_or(&self.cluster).clone(),
            founded_wall_ms: self.cluster_row.founded_wall_ms,
            restored_wall_ms: recovery
                .map_or(0, |row| row.restored_wall_ms.unwrap_or(row.began_wall_ms)),
            recovered: recovery.map_or(Revision(0), |row| row.began),
            revision: self.revision,
            chain: self.chain,
            nodes: self.nodes.len(),
        }
    }
}
