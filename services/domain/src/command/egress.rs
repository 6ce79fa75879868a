//! The command that changes an egress claim, which is an address that pods share for outgoing
//! connections.

use crate::id::{ClaimId, NamespaceUid, NodeId, Revision, SessionEpoch};
use crate::row::{EgressSpec, PortRange};
use crate::stored::stored;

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
        /// Grants the node a block of source ports. The ledger chooses the block. Since cluster
        /// version 12, the leader uses `Add` instead.
        Grant(node: NodeId = 1) = 2 hashed 2,
        /// Requires the node to stop using all its blocks of source ports.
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
        /// port blocks and its role as announcer.
        NodeDead(node: NodeId = 1) = 6 hashed 6,
        /// After a recovery, the node reports that it has this port block. The report overrides the
        /// ledger if the recovery is still waiting for that node. From cluster version 12 on, the
        /// leader uses `ReportedAll` instead.
        Reported {
            node: NodeId = 1,
            ports: PortRange = 2,
        } = 7 hashed 7,
        /// Grants these source ports to the node, which also keeps its existing ports. Each port
        /// must be free, unless this same node was the last to hold it.
        Add {
            node: NodeId = 1,
            ports: PortRange = 2,
        } = 8 hashed 8,
        /// Tells the node to stop using these source ports for new connections. The ports must lie
        /// within one block that is granted to the node. The command has no effect if the node
        /// would be left without a granted block.
        Drain {
            node: NodeId = 1,
            ports: PortRange = 2,
        } = 9 hashed 9,
        /// Takes these ports from the node, because no connection uses them any more. They must be
        /// part of one draining block.
        Return {
            node: NodeId = 1,
            ports: PortRange = 2,
            /// The ledger revision that the node had applied when it found that no connection uses
            /// the ports.
            seen: Revision = 3,
        } = 10 hashed 10,
        /// Like `Reported`, but for a node with any number of port blocks.
        ReportedAll {
            node: NodeId = 1,
            blocks: Vec<PortRange> = 2,
        } = 11 hashed 11,
        /// Records the UID of the namespace in which the claim is declared, and ends a suspension.
        /// `None` means that the namespace is not known yet.
        SetNamespace(uid: Option<NamespaceUid> = 1) = 12 hashed 12,
        /// Stops the claim from selecting pods, because the namespace with this UID was
        /// deleted. This has no effect if the claim has meanwhile been declared in a namespace
        /// with another UID.
        Suspend(uid: NamespaceUid = 1) = 13 hashed 13,
    }
}
