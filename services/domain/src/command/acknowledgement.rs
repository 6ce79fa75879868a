//! Commands that acknowledge the problems that `berthctl check` reports.

use crate::id::FindingId;
use crate::row::Acknowledgement;
use crate::stored::stored;
use std::sync::Arc;

stored! {
    /// Acknowledges a problem that `berthctl check` reports, or replaces its acknowledgement.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Acknowledge {
        pub row: Arc<Acknowledgement> = 1,
    }
}

stored! {
    /// Deletes an acknowledgement before it expires.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Unacknowledge {
        pub finding: FindingId = 1,
    }
}
