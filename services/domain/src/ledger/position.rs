//! Which ledger this is, and how far it has come. Agents remember that, and so notice when the servers go back.

use super::Ledger;
use crate::event::Chain;
use crate::id::{ClusterId, Revision};

/// A point in one ledger's history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Position {
    /// The cluster's present id.
    pub cluster: ClusterId,
    /// Its id before all restores.
    pub first_cluster: ClusterId,
    /// See [`crate::row::Cluster::founded_wall_ms`].
    pub founded_wall_ms: u64,
    /// When a person last put this cluster in the place of the others with the same first id. 0 = never.
    pub restored_wall_ms: u64,
    /// Where the last recovery began. 0 = there was none.
    pub recovered: Revision,
    /// The last revision.
    pub revision: Revision,
    /// The history's hash after it.
    pub chain: Chain,
    /// How many nodes are registered.
    pub nodes: usize,
}

impl Position {
    /// When this cluster was installed, restored or reinstated. Any later restore of its data replaces it.
    pub fn incarnation_ms(&self) -> u64 {
        self.founded_wall_ms.max(self.restored_wall_ms)
    }
}

impl Ledger {
    /// Where it stands now. Cheap enough for every log entry.
    pub fn position(&self) -> Position {
        let recovery = self.recovery();
        let first = recovery.and_then(|row| row.formers().next());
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
