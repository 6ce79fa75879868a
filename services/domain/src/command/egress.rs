//! The command that changes an egress claim, which is an address that pods share for outgoing
//! connections.

use crate::id::{ClaimId, NodeId, Revision, SessionEpoch};
use crate::row::{EgressSpec, PortRange};
use crate::stored::stored;
use crate::version::{ClusterVersion, V11, V12};

stored! {
    /// Changes an egress claim, which is an address that pods share for outgoing connections. The
    /// leader may send the same proposal twice, so a proposal that is out of date has no effect.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct SetEgress {
        pub claim: ClaimId = 1,
        pub change: EgressChange = 2,
    }
}

stored! {
    /// One change to an egress claim.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub enum EgressChange {
        /// Sets the claim's settings, and cancels its deletion if that is pending.
        Configure(spec: EgressSpec = 1) = 1 hashed 1,
        /// Grants the node a block of source ports, which the ledger chooses.
        Grant(node: NodeId = 1) = 2 hashed 2,
        /// Requires the node to stop using its block of source ports.
        Revoke(node: NodeId = 1) = 3 hashed 3,
        /// Sets the nodes that announce the address. Existing announcers keep their order, and new
        /// ones are added after them.
        Announce(nodes: Vec<NodeId> = 1) = 4 hashed 4,
        /// The node's agent confirms that it has applied all revocations up to the revision `seen`.
        /// It no longer uses a revoked port block, and no longer announces the address if it was
        /// replaced as announcer.
        Confirm {
            node: NodeId = 1,
            session: SessionEpoch = 2,
            seen: Revision = 3,
        } = 5 hashed 5,
        /// The node was removed, or an administrator has confirmed that it is off. It loses its
        /// port block and its role as announcer.
        NodeDead(node: NodeId = 1) = 6 hashed 6,
        /// After a recovery, the node reports that it has this port block. The report overrides the
        /// ledger if the recovery is still waiting for that node.
        Reported {
            node: NodeId = 1,
            ports: PortRange = 2,
        } = 7 hashed 7,
    }
}

impl EgressChange {
    /// Returns the cluster version that this change needs.
    pub(super) fn min_version(&self) -> ClusterVersion {
        match self {
            Self::Configure(spec) if !spec.except.is_empty() => V12,
            _ => V11,
        }
    }
}
