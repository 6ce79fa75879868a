//! The commands of a node's agent: its session, and its node's endpoint.

use crate::id::{
    AttachmentKey, BootId, Generation, NodeId, NodeIdentity, NodeUid, Revision, SessionEpoch,
};
use crate::row::{NodeEndpoint, TunnelledNetwork};
use crate::stored::stored;

stored! {
    /// See [`super::Command::OpenSession`]. In the same boot an open session goes on. A new boot shows that everything of the older
    /// ones is gone: dynamic addresses cool, static ones are kept, in the same command.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct OpenSession {
        /// The node whose agent opens the session.
        pub node: NodeId = 1,
        /// In which boot; refused if that is over.
        pub boot: BootId = 2,
        /// The node's last session when the call was received; none = it had none. A new boot is refused if there was another since: boots have
        /// no order, and a call that was under way through a reboot would end everything that lives.
        pub after: Option<SessionEpoch> = 5,
        /// Whether the agent can silence addresses when the session is not renewed.
        pub fences: bool = 4,
        /// Of the answer whose static addresses with fencing `lease` are all fenced now; 0 = of none. Only one of this session counts.
        pub fenced: Revision = 3,
        /// The agent is ending, and asks for a lease that lasts until its successor runs.
        pub long_lease: bool = 6 => late,
    }
}

stored! {
    /// See [`super::Command::ExpireSession`]. Frees nothing. Where the fencing is `lease` a claim may have a new holder from now on.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct ExpireSession {
        /// The node whose session has run out.
        pub node: NodeId = 1,
        /// Which; nothing happens if the node has a later one.
        pub epoch: SessionEpoch = 2,
    }
}

stored! {
    /// See [`super::Command::RefuseBoot`]. Takes no revision if the boot is refused already, or has become the node's meanwhile.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct RefuseBoot {
        /// The node whose name the other machine uses.
        pub node: NodeId = 1,
        /// The other machine's boot.
        pub boot: BootId = 2,
    }
}

stored! {
    /// See [`super::Command::SetNodeEndpoint`]. Takes no revision if the node has this endpoint already.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct SetNodeEndpoint {
        /// The node that is reached at the endpoint.
        pub node: NodeId = 1,
        /// Replaces the one before.
        pub endpoint: NodeEndpoint = 2,
    }
}

stored! {
    /// See [`super::Command::SetNodeUid`]. Takes no revision if the node has this uid already.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct SetNodeUid {
        /// The node whose Node object has the uid.
        pub node: NodeId = 1,
        /// Replaces the one before.
        pub uid: NodeUid = 2,
    }
}

stored! {
    /// See [`super::Command::SetNodeIdentity`]. Refused while the node has a session or a pool, or if another node has the identity.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct SetNodeIdentity {
        /// It keeps its settings and addresses.
        pub node: NodeId = 1,
        /// Replaces the one before.
        pub identity: NodeIdentity = 2,
    }
}

stored! {
    /// See [`super::Command::SetFence`]. Takes no revision if it changes nothing.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct SetFence {
        /// The node whose row changes.
        pub node: NodeId = 1,
        pub change: FenceChange = 2,
    }
}

stored! {
    /// One change of a node's [`crate::row::Fences`].
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub enum FenceChange {
        /// Fences a static bind, unless it has ended meanwhile.
        Add {
            /// The bind's attachment.
            key: AttachmentKey = 1,
            /// Tells the bind from a later one of that attachment.
            generation: Generation = 2,
            /// Whether the other nodes must drop its packets.
            by_overlay: bool = 3,
        } = 1 hashed 1,
        /// Forgets the fence of a bind that has ended. A fence is never taken back while its bind lasts.
        Remove(generation: Generation) = 2 hashed 2,
        /// Replaces the networks for which fencing `overlay` would hold.
        Tunnelled(networks: Vec<TunnelledNetwork> = 1) = 3 hashed 3,
    }
}
