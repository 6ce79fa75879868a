//! The command that withholds addresses from pods, because the audit has found an unknown host or
//! pod that uses them.

use crate::id::{NodeId, Revision};
use crate::stored::stored;
use std::net::IpAddr;

stored! {
    /// Marks addresses as used outside Berth. Addresses that belong to a pod or a claim are
    /// skipped.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Withhold {
        /// The addresses to withhold. They may be in any vSwitches except those of a cloud.
        pub addresses: Vec<IpAddr> = 1,
        /// The node whose agent returns the addresses if they are lent to it, or
        /// [`crate::row::NO_NODE`].
        pub returned_by: NodeId = 2,
        /// The latest revision that the returning agent has seen. Addresses that were lent after it
        /// are skipped.
        pub returned_at: Revision = 3,
    }
}
