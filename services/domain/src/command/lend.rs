//! Commands for lent addresses. These are pre-allocated addresses that a node's agent may give to
//! pods while no leader is reachable.

use super::Bind;
use crate::id::{NodeId, Revision, SessionEpoch};
use crate::stored::stored;
use std::net::IpAddr;

stored! {
    /// Lends pre-allocated addresses to a node's agent, or takes them back. The agent needs an open
    /// session.
    ///
    /// Lending is refused with `Taken` if an address is not pre-allocated to this node. When the
    /// agent returns addresses, those that are not lent are skipped. So are those that were lent
    /// again after the revision in `returned`.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Lend {
        /// The node whose agent borrows or returns the addresses.
        pub node: NodeId = 1,
        /// The agent's current session.
        pub session: SessionEpoch = 2,
        /// The addresses that are lent or returned.
        pub addresses: Vec<IpAddr> = 3,
        /// If set, the agent returns the addresses, and this is the latest revision that it has
        /// seen. If `None`, the agent borrows them.
        pub returned: Option<Revision> = 4,
    }
}

stored! {
    /// An ADD for addresses that are lent to the node's agent. It must include the agent's session.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct BindLent {
        /// The details of the ADD.
        pub bind: Bind = 1,
        /// Set if the agent has already given the addresses to the sandbox, because no leader was
        /// reachable. The value is the node's wall-clock time at that moment, in ms since 1970. The
        /// ledger then accepts these addresses, even if it has others for the interface or a claim
        /// for the pod.
        ///
        /// If `None`, the agent only offers the addresses.
        pub given_wall_ms: Option<u64> = (flagged 2),
    }
}
