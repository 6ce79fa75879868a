//! Acknowledgements, with which an administrator temporarily accepts a problem that
//! `berthctl check` reports.

use crate::id::{FindingId, Principal, Reason};
use crate::stored::stored;

stored! {
    /// Records that an administrator accepts a problem that `berthctl check` reports. The ledger
    /// stores only the acknowledgement. The problems themselves are in the leader's memory.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Acknowledgement {
        pub finding: FindingId = 1,
        /// The administrator who acknowledged the problem.
        pub principal: Principal = 2,
        /// The reason that the administrator gave.
        pub reason: Reason = 3,
        /// The time at which the acknowledgement expires, in ms since 1970.
        pub until_wall_ms: u64 = 4,
    }
}

impl Acknowledgement {
    /// Returns true if the acknowledgement has not expired. Expired rows are not deleted at once,
    /// so every reader must check this.
    pub fn is_in_force(&self, now_wall_ms: u64) -> bool {
        now_wall_ms < self.until_wall_ms
    }
}
