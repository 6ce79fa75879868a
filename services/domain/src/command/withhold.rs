//! The command that keeps addresses from being assigned, because the audit has found that an
//! unknown host or pod uses them.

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
        /// The node whose agent is returning lent addresses with this command, or
        /// [`crate::row::NO_NODE`]. A lent address is withheld only if it was lent to this node.
        pub returned_by: NodeId = 2,
        /// The latest revision that the returning agent has seen. Addresses that were lent after it
        /// are skipped.
        pub returned_at: Revision = 3,
    }
}
