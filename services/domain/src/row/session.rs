//! Sessions. A session is an agent's time-limited right to act for its node. With the fencing mode
//! `lease`, an expired session proves that the node has blocked its static addresses.

use super::VSwitch;
use crate::address::NetworkKind;
use crate::event::Writer;
use crate::id::{BootId, ClaimId, Generation, NodeId, Revision, SessionEpoch};
use crate::stored::stored;

/// How many of a node's previous boot IDs are stored to reject delayed requests. A request from an
/// older boot would have been in flight through that many reboots.
pub const ENDED_BOOTS_MAX: usize = 8;

stored! {
    /// The most recent session of a node's agent. Commands open and expire it. Renewals are tracked
    /// only in the leader's memory.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Session {
        /// The node whose agent has the session.
        pub node: NodeId = 1,
        /// The node's boot ID. No sandbox from another boot can still be running.
        pub boot: BootId = 2,
        /// Identifies the session. It is the revision that opened the session.
        pub epoch: SessionEpoch = 3,
        /// The revision since which the agent supports the fencing mode `lease`. In that mode, the
        /// kernel blocks the static addresses that the agent was sent as soon as the session is not
        /// renewed.
        ///
        /// The value carries over to later sessions in the same boot. If it is `None`, the agent
        /// cannot fence, and an expired session proves nothing.
        pub fences_since: Option<Revision> = 7,
        /// The agent has confirmed that it fences all static addresses that the node had at this
        /// revision. If it is 0, only the addresses that were requested through the agent are known
        /// to be fenced.
        pub fenced: Revision = 4,
        /// The revision at which the session expired, or `None` while it is open.
        pub expired: Option<Revision> = 5,
        /// The node's previous boot IDs, oldest first. Requests from these boots are rejected as
        /// outdated.
        pub ended_boots: Vec<BootId> = 6,
        /// The revision at which a stopping agent got an extended lease, to cover its restart.
        /// `None` once the next agent has renewed every fence.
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
    /// Works like `Manual`. In addition, if an evicted pod's node is down or hangs, the other nodes
    /// drop that pod's packets, so that its address can move.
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

    /// Returns true if the session has expired, and this proves that the node has blocked the
    /// static address of the allocation with this generation.
    ///
    /// The agent fences only addresses that it was sent: those assigned up to [`Session::fenced`],
    /// and those requested through it since. In both cases, the vSwitch must already have used the
    /// fencing mode `lease`, and the address must already have belonged to the claim. The latter
    /// matters because a claim can be created for a running pod's address.
    pub fn silences(&self, generation: Generation, claim: ClaimId, vswitch: &VSwitch) -> bool {
        let bound = Revision(generation.0);
        let through_it = self.fences_since.is_some_and(|since| bound > since);
        let told = match through_it {
            true => self.fenced.max(bound),
            false => self.fenced,
        };
        vswitch.fencing() == Fencing::Lease
            && self.fences_since.is_some()
            && told >= bound.max(claim.revision())
            && vswitch.lease.since <= told
            && self.expired.is_some_and(|expired| bound < expired)
    }

    /// Returns the revision up to which the agent is known to be up to date. Later changes to
    /// fencing must still be sent to it.
    pub fn told(&self) -> Revision {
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
