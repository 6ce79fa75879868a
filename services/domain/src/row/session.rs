//! The session of a node's agent: its time-limited right to speak for the node, and what its end proves.

use super::VSwitch;
use crate::address::NetworkKind;
use crate::event::Writer;
use crate::id::{BootId, ClaimId, Generation, NodeId, Revision, SessionEpoch};
use crate::stored::stored;

/// So many ended boots are remembered: a request of an older one would have been under way through as many reboots.
pub const ENDED_BOOTS_MAX: usize = 8;

stored! {
    /// The last session of a node. It is opened and ended by commands only; what keeps it alive is in the leader's memory.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Session {
        /// The node that the agent speaks for.
        pub node: NodeId = 1,
        /// In which boot. Nothing of another one lives there.
        pub boot: BootId = 2,
        /// Which: the revision that opened it.
        pub epoch: SessionEpoch = 3,
        /// Since then the agent has the kernel silence every static address that it is told of on a network with fencing `lease` when the
        /// session is not renewed; for this boot, through as many sessions as it had. None = it cannot, and the session's end proves nothing.
        pub fences_since: Option<Revision> = 7,
        /// By the agent's word it does so with all that the node had at this revision; 0 = it has not said so, and only what was bound
        /// through it is known to be fenced.
        pub fenced: Revision = 4,
        /// The revision at which it expired; none = it is open.
        pub expired: Option<Revision> = 5,
        /// Boots that are over, oldest first: what comes of them comes too late.
        pub ended_boots: Vec<BootId> = 6,
        /// The revision at which the agent, as it ended, got a long lease. None once its successor has renewed every fence.
        pub long_lease: Option<Revision> = 8 => (hash_long_lease),
        /// The boots of other machines that have used the node's name, oldest first.
        pub refused_boots: Vec<BootId> = 9 => (hash_refused_boots),
    }
}

fn hash_long_lease(session: &Session, to: &mut Writer<'_>) {
    to.marked(8, &session.long_lease);
}

fn hash_refused_boots(session: &Session, to: &mut Writer<'_>) {
    to.marked(9, &session.refused_boots);
}

/// How it is made sure that a static address never has two live holders.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Fencing {
    /// The cloud confirms that the address has left its old place.
    Cloud,
    /// Running pods are never cut off; a hand-over waits for a proof, and the end of a session is none.
    Manual,
    /// An address sends only while its node's session is renewed, so that the session's end is a proof.
    Lease,
    /// The proofs of `Manual` count, and one more: the other nodes drop the packets of an evicted pod whose node is off or hangs.
    Overlay,
}

stored! {
    /// Whether a routed vSwitch has fencing `lease`. By default nobody has ever said so.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
    pub struct Lease {
        /// Whether the vSwitch has fencing `lease` now.
        pub is_on: bool = 1,
        /// The revision that said it last; agents that heard of the vSwitch before have to be told.
        pub since: Revision = 2,
    }
}

// === impl Session ===

impl Session {
    /// Whether this boot of the node is over.
    pub fn has_ended(&self, boot: &BootId) -> bool {
        self.ended_boots.contains(boot)
    }

    /// Whether the session's end proves that the static address of this bind on its node is silent.
    ///
    /// The agent has fenced what it was told of: what was bound at [`Session::fenced`], and what was bound through it since. In both
    /// cases the vSwitch must have had its fencing by then, and the address must have been the claim's: one can be made for what a pod has already.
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

    /// What the agent was told up to: later changes of a fencing it has to hear of.
    pub fn told(&self) -> Revision {
        self.fenced.max(Revision(self.epoch.0))
    }
}

// === impl Fencing ===

impl Fencing {
    /// As people write it.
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
    /// How its static addresses are handed over.
    pub fn fencing(&self) -> Fencing {
        match self.kind {
            NetworkKind::Vpc => Fencing::Cloud,
            NetworkKind::Routed if self.lease.is_on => Fencing::Lease,
            NetworkKind::Routed if self.overlay_fencing => Fencing::Overlay,
            NetworkKind::Routed => Fencing::Manual,
        }
    }
}
