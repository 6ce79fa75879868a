//! Commands about acknowledged findings.

use crate::id::FindingId;
use crate::row::Acknowledgement;
use crate::stored::stored;
use std::sync::Arc;

stored! {
    /// See [`super::Command::Acknowledge`].
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Acknowledge {
        pub row: Arc<Acknowledgement> = 1,
    }
}

stored! {
    /// See [`super::Command::Unacknowledge`].
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Unacknowledge {
        pub finding: FindingId = 1,
    }
}
