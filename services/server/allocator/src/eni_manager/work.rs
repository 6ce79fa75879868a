//! An ADD or DEL in progress, with the callers that wait for its answer.

mod bind_group;

use super::choice::{Choice, Plan, Wishes};
use berth_actors::Reply;
use berth_domain::command::Bind;
use berth_domain::id::{AttachmentKey, MachineId, NodeId, Owners, Revision};
use berth_domain::row::Provenance;
use berthd_replica::definition::Ranges;
use berthd_replica::failure::Failure;
use berthd_replica::request::{
    Allocate, Allocated, Allocating, Collecting, Release, Released, Releasing,
};
use berthd_replica::spans;
use std::net::IpAddr;
use std::sync::Arc;
use tracing::Span;

pub(super) use bind_group::{BindGroup, gathered};

/// The answer of a DEL that ends several.
pub(super) type ReleasingAll = Result<Vec<Released>, Failure>;

/// One thing to do for one attachment.
#[derive(Debug)]
pub(super) enum Work {
    /// An ADD. Boxed, because it leaves its lane and comes back at every step.
    Add(Box<Add>),
    Del(Del),
}

/// An ADD in hand.
#[derive(Debug)]
pub(super) struct Add {
    /// The pod's owners, by the facts of the last decision.
    pub owners: Option<Owners>,
    /// The request's machine, if the cluster version can store it.
    pub machine: Option<MachineId>,
    pub request: Arc<Allocate>,
    pub key: Arc<AttachmentKey>,
    /// Digest of what was asked for.
    pub parameters: [u8; 16],
    /// Monotonic; what is not proposed by then is refused.
    pub give_up_at_ms: u64,
    /// Monotonic; what is in no entry by then is given up.
    pub until_ms: u64,
    /// When it came; how long a missing pod is waited for counts from here.
    pub came_at_ms: u64,
    pub span: Span,
    /// The first is the one that caused the bind.
    pub callers: Vec<Reply<Allocating>>,
    /// How often the ledger has refused a choice.
    pub refused: u32,
    /// With whom it is bound; none = by itself.
    pub group: Option<Arc<BindGroup>>,
    /// The pod's request at the last decision.
    pub wishes: Wishes,
    /// Whether it follows its network's definition; unknown until that is applied.
    pub provenance: Provenance,
    pub phase: Phase,
}

/// How far an ADD is.
#[derive(Debug)]
pub(super) enum Phase {
    /// Nothing is under way.
    New,
    /// It waits for something that will be said, or for a time.
    Parked(Failure),
    /// It waits for addresses of the plan's candidate with this number.
    Asking {
        plan: Plan,
        candidate: usize,
        /// Ends with the answer.
        _grant: Span,
    },
    /// What it is to get is known, and waits for that of the others of its pact.
    Ready,
    /// Its bind is in the journal, under this number.
    Proposed { number: u64, choice: Choice },
}

/// A DEL in hand.
#[derive(Debug)]
pub(super) struct Del {
    pub request: Arc<Release>,
    pub key: Arc<AttachmentKey>,
    pub span: Span,
    pub callers: Vec<Reply<Releasing>>,
    /// Monotonic; what is in no entry by then is given up.
    pub until_ms: u64,
    /// The GCs that wait for it; none if a DEL says it.
    pub jobs: Vec<u64>,
    /// Its release is in the journal, under this number.
    pub proposed: Option<u64>,
}

/// A GC in hand.
#[derive(Debug)]
pub(super) struct Job {
    pub reply: Option<Reply<Collecting>>,
    pub left: usize,
    pub revision: Revision,
    pub released: u32,
}

// === impl Work ===

impl Work {
    /// Under which number the journal has it.
    pub(crate) fn proposed(&self) -> Option<u64> {
        match self {
            Self::Add(add) => match add.phase {
                Phase::Proposed { number, .. } => Some(number),
                _ => None,
            },
            Self::Del(del) => del.proposed,
        }
    }
}

// === impl Add ===

impl Add {
    /// Tells everybody the same; only the first caller's ADD made something.
    pub fn answer(self, answer: Allocating) {
        let answer = match &self.group {
            Some(group) => answer.map_err(|why| group.fail(&self.key, why)),
            None => answer,
        };
        if let Err(failure) = &answer {
            spans::failed(&self.span, failure);
        }
        for (number, caller) in self.callers.into_iter().enumerate() {
            let own = answer.clone().map(|allocated| Allocated {
                created: allocated.created && number == 0,
                ..allocated
            });
            caller.answer(own);
        }
    }

    /// The parts of its vSwitch that its network may use; none = all.
    pub fn ranges(&self) -> Option<&Ranges> {
        self.request.definition.as_ref()?.limits()
    }

    /// Whether its network may use the address.
    pub(crate) fn may_have(&self, address: IpAddr) -> bool {
        { self.request.definition.as_ref() }.is_none_or(|one| one.allows(address))
    }

    /// What is proposed for it, if this is chosen.
    pub fn bind(&self, node: NodeId, choice: &Choice) -> Bind {
        let request = &self.request;
        Bind {
            key: self.key.clone(),
            node,
            boot: request.boot.clone(),
            invoked_at_ms: request.invoked_at_ms,
            pod: request.pod.clone(),
            vswitch: choice.vswitch,
            eni: choice.eni.clone(),
            addresses: choice.addresses.clone(),
            claim: choice.claim.clone(),
            parameters: match self.provenance {
                Provenance::Defined => Provenance::marked(self.parameters),
                Provenance::Legacy | Provenance::Unknown => self.parameters,
            },
            session: request.session,
            owners: self.owners.clone(),
            machine: self.machine.clone(),
        }
    }

    /// Whether another ADD of the key asks for the very same, so that one answer serves both. One that is bound with others waits for them.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        other.group.is_none()
            && self.parameters == other.parameters
            && self.request.boot == other.request.boot
            && self.request.invoked_at_ms == other.request.invoked_at_ms
    }
}

// === impl Del ===

impl Del {
    /// Tells everybody.
    pub fn answer(self, answer: Releasing) {
        for caller in self.callers {
            caller.answer(answer.clone());
        }
    }

    /// Takes another's callers in if one release serves both; gives it back otherwise. A shim that waits in vain repeats
    /// itself, a runtime calls it anew, and a queue of repetitions would make everybody wait longer still.
    ///
    /// The very same call, sent again, may join at any time. One that was invoked at another time joins what is not proposed
    /// yet, and the later one's time counts: what it ends, the earlier one does too.
    pub fn join(&mut self, other: Self) -> Option<Self> {
        let (own, others) = (self.request.invoked_at_ms, other.request.invoked_at_ms);
        if !self.is_alike(&other) || (own != others && self.proposed.is_some()) {
            return Some(other);
        }
        if others > own {
            self.request = other.request;
            self.span = other.span;
        }
        self.until_ms = self.until_ms.max(other.until_ms);
        self.callers.extend(other.callers);
        self.jobs.extend(other.jobs);
        None
    }

    /// Whether a GC says it rather than a DEL.
    pub(crate) fn is_collected(&self) -> bool {
        !self.jobs.is_empty()
    }

    /// Whether both want the same, apart from the time that they were invoked at.
    fn is_alike(&self, other: &Self) -> bool {
        let (one, two) = (&self.request, &other.request);
        self.is_collected() == other.is_collected()
            && one.principal == two.principal
            && one.node == two.node
            && one.boot == two.boot
            && one.generation == two.generation
            && one.link_gone == two.link_gone
            && one.stranger == two.stranger
    }

    /// Whether it was invoked after this ADD, so that the ADD must not take effect any more.
    pub fn ends(&self, add: &Add) -> bool {
        !self.is_collected()
            && self.request.boot == add.request.boot
            && self.request.invoked_at_ms >= add.request.invoked_at_ms
    }
}
