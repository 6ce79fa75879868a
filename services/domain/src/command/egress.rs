//! The command that changes an egress claim.

use crate::id::{ClaimId, NodeId, Revision, SessionEpoch};
use crate::row::{EgressSpec, PortRange};
use crate::stored::stored;

stored! {
    /// See [`super::Command::SetEgress`]. The leader repeats its proposals, so one that comes too late changes nothing.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct SetEgress {
        pub claim: ClaimId = 1,
        pub change: EgressChange = 2,
    }
}

stored! {
    /// One step in the life of an egress claim.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub enum EgressChange {
        /// The claim gets this spec, and stays if it was ending.
        Configure(spec: EgressSpec = 1) = 1 hashed 1,
        /// The node gets a block, which the ledger chooses.
        Grant(node: NodeId = 1) = 2 hashed 2,
        /// The node must stop using its block.
        Revoke(node: NodeId = 1) = 3 hashed 3,
        /// These nodes are the announcers. Those that were already keep their order, ahead of the new ones.
        Announce(nodes: Vec<NodeId> = 1) = 4 hashed 4,
        /// The node's agent has given up all that was taken from it until the revision `seen`.
        Confirm {
            node: NodeId = 1,
            session: SessionEpoch = 2,
            seen: Revision = 3,
        } = 5 hashed 5,
        /// The node is removed, or an administrator says that it is off. It loses its block and its role.
        NodeDead(node: NodeId = 1) = 6 hashed 6,
        /// A node that owes a recovery its report has this block, whatever the ledger says.
        Reported {
            node: NodeId = 1,
            ports: PortRange = 2,
        } = 7 hashed 7,
    }
}
