//! Sessions. A session is an agent's time-limited right to act for its node. With the fencing mode
//! `lease`, a node blocks its pods' static addresses when its session is not renewed. An expired
//! session then proves that those addresses can safely move.

use super::VSwitch;
use crate::address::NetworkKind;
use crate::event::Writer;
use crate::id::{BootId, ClaimId, Generation, NodeId, Revision, SessionEpoch};
use crate::stored::stored;

/// How many of a node's previous boot IDs are stored, so that delayed requests from those boots can
/// be rejected. To slip through, a request would have to stay in flight during more reboots than
/// this.
pub const ENDED_BOOTS_MAX: usize = 8;

stored! {
    /// The most recent session of a node's agent. Commands open and expire it. Renewals are tracked
    /// only in the leader's memory.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Session {
        /// The node whose agent has the session.
        pub node: NodeId = 1,
        /// The node's boot ID. No sandbox from another boot can still be running, unless that boot
        /// had another IP address.
        pub boot: BootId = 2,
        /// Identifies the session. It is the revision that opened the session.
        pub epoch: SessionEpoch = 3,
        /// The revision since which the agent supports the fencing mode `lease`. In that mode, the
        /// kernel blocks the node's static addresses as soon as the session is no longer renewed.
        /// This covers only the addresses that the agent knows about.
        ///
        /// The value carries over to later sessions in the same boot. If it is `None`, the agent
        /// cannot block addresses, so an expired session proves nothing.
        pub fences_since: Option<Revision> = 7,
        /// The revision up to which the agent has confirmed its list of static addresses. The agent
        /// blocks all of those addresses if the session is not renewed. If this is 0, that is
        /// certain only for addresses that were requested through the agent.
        pub fenced: Revision = 4,
        /// The revision at which the session expired, or `None` while it is open.
        pub expired: Option<Revision> = 5,
        /// The node's previous boot IDs, oldest first. Requests from these boots are rejected as
        /// outdated.
        pub ended_boots: Vec<BootId> = 6,
        /// An agent that shuts down can get an extended lease, so that its pods are not blocked
        /// while it restarts. This is the revision at which it got that lease. It is `None` again
        /// once the next agent has renewed the lease of every static address.
        pub long_lease: Option<Revision> = 8 => (hash_long_lease),
        /// The boot IDs of other machines that have tried to use this node's name, oldest first.
        pub refused_boots: Vec<BootId> = 9 => (hash_refused_boots),
    }
}

fn hash_long_lease(session: &Session, to: &mut Writer<'_>) {
    to.marked(8, &session.long_lease);
}

fn hash_refused_boots(session: &Session, to: &mut Writer<'_>) {
    to.marked(9, &session.refused_boots);
}

/// The fencing mode, which is how Berth ensures that two running pods never use the same static
/// address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Fencing {
    /// The cloud confirms that the address has left its old ENI.
    Cloud,
    /// Running pods are never cut off. The next pod waits for proof that the old pod is gone, and
    /// an expired session is not enough.
    Manual,
    /// A pod can send from the address only while its node's session is renewed. So an expired
    /// session proves that the old pod is cut off.
    Lease,
    /// Works like `Manual`, with one addition. If a pod is evicted while its node is down or hung,
    /// the other nodes drop that pod's packets. Its address can then safely move to a new pod.
    Overlay,
}

stored! {
    /// Records whether a routed vSwitch uses the fencing mode `lease`. The default value means that
    /// the mode was never turned on.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
    pub struct Lease {
        /// True if the vSwitch currently uses the fencing mode `lease`.
        pub is_on: bool = 1,
        /// The revision at which the setting last changed. Agents that received the vSwitch's
        /// settings earlier must be updated.
        pub since: Revision = 2,
    }
}

// === impl Session ===

impl Session {
    /// Returns true if `boot` is one of the node's recorded previous boots.
    pub fn has_ended(&self, boot: &BootId) -> bool {
        self.ended_boots.contains(boot)
    }

    /// Returns true if the expired session proves that the node has blocked a static address.
    /// `generation` identifies the allocation that has the address.
    ///
    /// The agent blocks only addresses that it knows about. It knows those that were assigned up to
    /// [`Session::fenced`], and those that were requested through it.
    ///
    /// Two more things must have been true when the agent learned of the address:
    /// - The vSwitch already used the fencing mode `lease`.
    /// - The address already belonged to the claim. A claim can be created later, for the address
    ///   of a running pod.
    pub fn proves_fenced(&self, generation: Generation, claim: ClaimId, vswitch: &VSwitch) -> bool {
        let bound = Revision(generation.0);
        let is_bound_through_agent = self.fences_since.is_some_and(|since| bound > since);
        let synced_revision = if is_bound_through_agent {
            self.fenced.max(bound)
        } else {
            self.fenced
        };
        vswitch.fencing() == Fencing::Lease
            && self.fences_since.is_some()
            && synced_revision >= bound.max(claim.revision())
            && vswitch.lease.since <= synced_revision
            && self.expired.is_some_and(|expired| bound < expired)
    }

    /// Returns the revision up to which the agent knows which addresses to block. Changes after
    /// that revision must still be sent to the agent.
    pub fn synced_revision(&self) -> Revision {
        self.fenced.max(Revision(self.epoch.0))
    }
}

// === impl Fencing ===

impl Fencing {
    /// Returns the name that users see and type.
    pub fn name(self) -> &'static str {
        match self {
            Self::Cloud => "cloud",
            Self::Manual => "manual",
            Self::Lease => "lease",
            Self::Overlay => "overlay",
        }
    }
}

// === impl VSwitch ===

impl VSwitch {
    /// Returns the vSwitch's fencing mode, which determines when a static address may move to
    /// another pod.
    pub fn fencing(&self) -> Fencing {
        match self.kind {
            NetworkKind::Vpc => Fencing::Cloud,
            NetworkKind::Routed if self.lease.is_on => Fencing::Lease,
            NetworkKind::Routed if self.overlay_fencing => Fencing::Overlay,
            NetworkKind::Routed => Fencing::Manual,
        }
    }
}
