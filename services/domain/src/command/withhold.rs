//! Keeps addresses from pods, because the audit has found a user that the ledger does not know.

use crate::id::{NodeId, Revision};
use crate::stored::stored;
use std::net::IpAddr;

stored! {
    /// See [`super::Command::Withhold`]. An address that has a holder is left alone.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Withhold {
        /// Of any vSwitches outside a cloud.
        pub addresses: Vec<IpAddr> = 1,
        /// The node whose agent returns them, if they are lent; else [`crate::row::NO_NODE`].
        pub returned_by: NodeId = 2,
        /// The revision that this agent knew. It does not return what was lent again since.
        pub returned_at: Revision = 3,
    }
}
