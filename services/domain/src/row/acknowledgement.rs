//! A finding that an administrator accepts for a while.

use crate::id::{FindingId, Principal, Reason};
use crate::stored::stored;

stored! {
    /// The ledger only stores it; findings are in the leader's memory.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Acknowledgement {
        pub finding: FindingId = 1,
        /// Who accepts it.
        pub principal: Principal = 2,
        /// Why, in their words.
        pub reason: Reason = 3,
        /// ms since 1970.
        pub until_wall_ms: u64 = 4,
    }
}

impl Acknowledgement {
    /// The row may outlast its end, so every reader must ask.
    pub fn is_in_force(&self, now_wall_ms: u64) -> bool {
        now_wall_ms < self.until_wall_ms
    }
}
