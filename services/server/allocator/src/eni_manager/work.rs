//! The state of an ADD, DEL or GC in progress, including the callers that are waiting for its
//! result.

mod bind_group;

use super::choice::{Choice, Plan, PodRequest};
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

pub(super) use bind_group::{BindGroup, split_reply};

/// The result of a DEL that releases several attachments.
pub(super) type ReleasingAll = Result<Vec<Released>, Failure>;

/// An ADD or DEL in the queue of one pod interface.
#[derive(Debug)]
pub(super) enum Work {
    /// An ADD. It is boxed, because it is moved out of its queue and back at every step.
    Add(Box<Add>),
    Del(Del),
}

/// An ADD in progress.
#[derive(Debug)]
pub(super) struct Add {
    /// The pod's owners in Kubernetes, as reported at the time of the last decision.
    pub owners: Option<Owners>,
    /// The ID of the machine that sent the request, if the cluster version can store it.
    pub machine: Option<MachineId>,
    pub request: Arc<Allocate>,
    pub key: Arc<AttachmentKey>,
    /// A digest of the request's parameters, used to recognize retries.
    pub parameters: [u8; 16],
    /// The monotonic time at which the ADD fails if it has not been proposed yet.
    pub give_up_at_ms: u64,
    /// The monotonic time at which the ADD's proposal is dropped if it is not in a raft entry yet.
    pub until_ms: u64,
    /// The monotonic time at which the ADD arrived. The wait for the operator to report the pod is
    /// measured from here.
    pub came_at_ms: u64,
    pub span: Span,
    /// The callers that are waiting for the result. The first made the original request, and the
    /// others are retries.
    pub callers: Vec<Reply<Allocating>>,
    /// The number of choices that the ledger has rejected for this ADD.
    pub refused: u32,
    /// The group of interfaces that this one is allocated together with, or `None` if it is
    /// allocated alone.
    pub group: Option<Arc<BindGroup>>,
    /// The pod's address request, as computed for the last decision.
    pub pod_request: PodRequest,
    /// Whether the ADD follows its network's CNI configuration, or is exempt because the network
    /// has pods from an earlier release. It is `Unknown` until the configuration has been applied.
    pub provenance: Provenance,
    pub phase: Phase,
}

/// The stage that an ADD has reached.
#[derive(Debug)]
pub(super) enum Phase {
    /// The ADD has not been decided yet, or must be decided again.
    New,
    /// The ADD is waiting for a notification or a timer. The caller receives this error if its
    /// deadline comes first.
    Parked(Failure),
    /// The ADD is waiting for free addresses from the vSwitch at index `candidate` in the plan.
    Asking {
        plan: Plan,
        candidate: usize,
        /// The tracing span that measures this wait. It ends when the phase is left.
        _grant: Span,
    },
    /// The ADD's addresses are chosen, and it is waiting for the other interfaces of its group.
    Ready,
    /// The allocation has been proposed to the ledger, as the proposal with this `number`.
    Proposed { number: u64, choice: Choice },
}

/// A DEL in progress.
#[derive(Debug)]
pub(super) struct Del {
    pub request: Arc<Release>,
    pub key: Arc<AttachmentKey>,
    pub span: Span,
    pub callers: Vec<Reply<Releasing>>,
    /// The monotonic time at which the DEL's proposal is dropped if it is not in a raft entry yet.
    pub until_ms: u64,
    /// The numbers of the CNI GC requests that are waiting for this release. Empty if the release
    /// comes from a DEL.
    pub jobs: Vec<u64>,
    /// The number of the proposal that releases the addresses, once it has been made.
    pub proposed: Option<u64>,
}

/// A CNI GC in progress, with the number of its releases that have not finished yet.
#[derive(Debug)]
pub(super) struct Job {
    pub reply: Option<Reply<Collecting>>,
    pub left: usize,
    pub revision: Revision,
    pub released: u32,
}

// === impl Work ===

impl Work {
    /// Returns the number of this request's pending proposal, or `None` if it has none.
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
    /// Sends the result to all callers. Only the first caller is told that the allocation was newly
    /// created.
    pub fn answer(self, answer: Allocating) {
        let answer = match &self.group {
            Some(group) => answer.map_err(|why| group.fail(&self.key, why)),
            None => answer,
        };
        if let Err(failure) = &answer {
            spans::record_failure(&self.span, failure);
        }
        for (number, caller) in self.callers.into_iter().enumerate() {
            let own = answer.clone().map(|allocated| Allocated {
                created: allocated.created && number == 0,
                ..allocated
            });
            caller.answer(own);
        }
    }

    /// Returns the address ranges that the ADD's network may use, or `None` if it may use the whole
    /// vSwitch.
    pub fn ranges(&self) -> Option<&Ranges> {
        self.request.definition.as_ref()?.limits()
    }

    /// Returns true if the ADD's network may use this address.
    pub(crate) fn may_have(&self, address: IpAddr) -> bool {
        { self.request.definition.as_ref() }.is_none_or(|definition| definition.allows(address))
    }

    /// Builds the ledger command that allocates the chosen addresses to this ADD's interface.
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
                Provenance::Defined => Provenance::mark_as_defined(self.parameters),
                Provenance::Legacy | Provenance::Unknown => self.parameters,
            },
            session: request.session,
            owners: self.owners.clone(),
            machine: self.machine.clone(),
        }
    }

    /// Returns true if `other` is a retry of this ADD, so that one result serves both. An ADD that
    /// is part of a group never counts as a retry, because it must wait for its group.
    pub(crate) fn is_retry_of(&self, other: &Self) -> bool {
        other.group.is_none()
            && self.parameters == other.parameters
            && self.request.boot == other.request.boot
            && self.request.invoked_at_ms == other.request.invoked_at_ms
    }
}

// === impl Del ===

impl Del {
    /// Sends the result to all callers.
    pub fn answer(self, answer: Releasing) {
        for caller in self.callers {
            caller.answer(answer.clone());
        }
    }

    /// Merges `other` into this DEL if one release serves both, and otherwise returns `other`. Both
    /// the CNI plugin and the runtime retry slow DELs. Queueing every retry would make them even
    /// slower.
    ///
    /// An identical DEL can be merged at any time. A DEL with a different invocation time is merged
    /// only if this one has not been proposed yet. The later of the two times is then used, because
    /// a later DEL releases everything that an earlier one would.
    pub fn join(&mut self, other: Self) -> Option<Self> {
        let own = self.request.invoked_at_ms;
        let others = other.request.invoked_at_ms;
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

    /// Returns true if this release comes from a GC, and not from a DEL.
    pub(crate) fn is_collected(&self) -> bool {
        !self.jobs.is_empty()
    }

    /// Returns true if both DELs request the same release, apart from their invocation times.
    fn is_alike(&self, other: &Self) -> bool {
        let own = &self.request;
        let others = &other.request;
        self.is_collected() == other.is_collected()
            && own.principal == others.principal
            && own.node == others.node
            && own.boot == others.boot
            && own.generation == others.generation
            && own.link_gone == others.link_gone
            && own.stranger == others.stranger
    }

    /// Returns true if this DEL was invoked after the ADD in the same boot, so that the ADD must no
    /// longer take effect.
    pub fn cancels(&self, add: &Add) -> bool {
        !self.is_collected()
            && self.request.boot == add.request.boot
            && self.request.invoked_at_ms >= add.request.invoked_at_ms
    }
}
