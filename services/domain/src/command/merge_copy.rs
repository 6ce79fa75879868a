//! The command that merges rows into a recovering ledger. The rows come from the copy of the claims
//! and settings that the operator keeps in Kubernetes, and [`crate::merge`] chooses them.

use crate::id::{ClusterName, Revision};
use crate::row::Record;
use crate::stored::stored;

stored! {
    /// One step of merging the operator's copy into the ledger. It is accepted only while a
    /// recovery is open.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub enum MergeCopy {
        /// Creates a claim, node or setting, or replaces the one with the same name.
        Put {
            /// The row. Its references to other rows already use this ledger's IDs.
            row: Record = 1,
            /// The last revision that the ledger and the copy have in common.
            shared: Revision = 2,
        } = 1 hashed 1,
        /// Deletes a claim or setting whose deletion the ledger has lost.
        Remove {
            /// The ledger's own row.
            row: Record = 1,
            /// The last revision that the ledger and the copy have in common.
            shared: Revision = 2,
        } = 2 hashed 2,
        /// Records that the merge of one operator's copy and generated IPClaims is complete.
        Finish {
            /// The operator's Kubernetes cluster.
            cluster: ClusterName = 1,
            /// The revision of the copy, if one was merged.
            copied: Option<Revision> = 2,
        } = 3 hashed 3,
    }
}

impl MergeCopy {
    /// Returns the row that this step stores or deletes.
    pub fn row(&self) -> Option<&Record> {
        match self {
            Self::Put { row, .. } | Self::Remove { row, .. } => Some(row),
            Self::Finish { .. } => None,
        }
    }
}
