//! Commands about a node's agent and machine: its session, endpoint, identity and fencing state.

use crate::id::{
    AttachmentKey, BootId, Generation, NodeId, NodeIdentity, NodeUid, Revision, SessionEpoch,
};
use crate::row::{NodeEndpoint, TunnelledNetwork};
use crate::stored::stored;
use std::net::IpAddr;

stored! {
    /// Opens a session for a node's agent, or continues the open session of the same boot. A new
    /// boot ID proves that all sandboxes from earlier boots are gone, so the same command releases
    /// their addresses.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct OpenSession {
        /// The node whose agent opens the session.
        pub node: NodeId = 1,
        /// The node's boot ID. The command is refused if this is one of its previous boots.
        pub boot: BootId = 2,
        /// The node's latest session at the time when the request was received, if it had one. If
        /// another session was opened since then, a new boot ID is refused.
        ///
        /// This is needed because boot IDs have no order. A delayed request from before a reboot
        /// would look like yet another reboot. That would release the addresses of all running
        /// pods.
        pub after: Option<SessionEpoch> = 5,
        /// True if the agent can block static addresses when its session is not renewed.
        pub fences: bool = 4,
        /// The revision of the latest list of static addresses that the agent has received. The
        /// agent confirms that it will block all of them if its session expires (fencing mode
        /// `lease`). A value of 0 confirms nothing, and neither does a revision from before the
        /// current session.
        pub fenced: Revision = 3,
        /// True if the agent is stopping, and requests an extended lease. That keeps its pods'
        /// static addresses from being blocked while it restarts.
        pub long_lease: bool = 6 => late,
    }
}

stored! {
    /// Expires an agent's session. This frees no addresses. But with the fencing mode `lease`, the
    /// node's static addresses may then go to new pods.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct ExpireSession {
        /// The node whose session has run out.
        pub node: NodeId = 1,
        /// The session to expire. Nothing happens if the node has a newer session.
        pub epoch: SessionEpoch = 2,
    }
}

stored! {
    /// Records the boot ID of another machine that uses this node's name. Changes nothing if the
    /// boot ID is already refused, or has meanwhile become the node's own.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct RefuseBoot {
        /// The node whose name the other machine uses.
        pub node: NodeId = 1,
        /// The other machine's boot ID.
        pub boot: BootId = 2,
    }
}

stored! {
    /// Records that one boot of a node has called the servers from this IP address, and marks that
    /// boot as the node's most recent caller. Changes nothing if both are already recorded.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct NoteBoot {
        pub node: NodeId = 1,
        pub boot: BootId = 2,
        /// The IP address of the calling machine.
        pub address: IpAddr = 3,
    }
}

stored! {
    /// Records the addresses and port to which other nodes send packets for a node's pods. If they
    /// are unchanged, the command has no effect.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct SetNodeEndpoint {
        /// The node that is reached at the endpoint.
        pub node: NodeId = 1,
        /// The new endpoint, which replaces the previous one.
        pub endpoint: NodeEndpoint = 2,
    }
}

stored! {
    /// Records the UID of a node's Kubernetes Node object. If the UID is unchanged, the command has
    /// no effect.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct SetNodeUid {
        /// The node to update.
        pub node: NodeId = 1,
        /// The new UID, which replaces the previous one.
        pub uid: NodeUid = 2,
    }
}

stored! {
    /// Updates a node's machine ID. Refused if the node has an open session or is in a pool, or if
    /// another node has that ID.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct SetNodeIdentity {
        /// The node to update. It keeps its settings and addresses.
        pub node: NodeId = 1,
        /// The new machine ID, which replaces the previous one.
        pub identity: NodeIdentity = 2,
    }
}

stored! {
    /// Changes a node's fencing state, such as the list of pods that the node must block. If
    /// nothing changes, the ledger's revision does not increase.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct SetFence {
        /// The node whose row changes.
        pub node: NodeId = 1,
        pub change: FenceChange = 2,
    }
}

stored! {
    /// One change to a node's [`crate::row::Fences`].
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub enum FenceChange {
        /// Requires the node to block a sandbox with a static address. Ignored if the allocation
        /// has been released meanwhile.
        Add {
            /// The pod interface to block.
            key: AttachmentKey = 1,
            /// The allocation's generation, which distinguishes it from later allocations of the
            /// same interface.
            generation: Generation = 2,
            /// True if the other nodes must also drop the sandbox's packets.
            by_overlay: bool = 3,
        } = 1 hashed 1,
        /// Removes a released allocation from the list of sandboxes that the node must block.
        /// Ignored while the allocation still exists.
        Remove(generation: Generation) = 2 hashed 2,
        /// Replaces the list of networks in which other nodes could block this node's pods (fencing
        /// mode `overlay`).
        Tunnelled(networks: Vec<TunnelledNetwork> = 1) = 3 hashed 3,
    }
}
