//! Callers' requests for a node, and their answers: ADD, DEL and GC.

mod carrier;
mod link;
mod named;

pub use carrier::Carrier;
pub use link::has_own_link;

pub use named::Named;

use crate::definition::Definition;
use crate::failure::Failure;
use berth_actors::Reply;
use berth_domain::command::{Command, FactsVersion, Proposal};
use berth_domain::id::*;
use berth_domain::outcome::Answer;
use berth_domain::row::{Allocation, VSwitch};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use tracing::Span;

/// The answer of an ADD.
pub type Allocating = Result<Allocated, Failure>;
/// The answer of the ADDs of several interfaces, in their order.
pub type AllocatingAll = Result<Vec<Allocated>, Failure>;
/// The answer of a DEL.
pub type Releasing = Result<Released, Failure>;
/// The answer of a GC.
pub type Collecting = Result<Collected, Failure>;

/// A caller that waits for its answer.
#[derive(Debug)]
pub struct Caller<T> {
    pub span: Span,
    pub reply: Reply<T>,
}

/// A caller's request, on its way to its node.
#[derive(Debug)]
pub enum Request {
    /// A CNI ADD: a sandbox needs addresses.
    Add {
        request: Arc<Allocate>,
        caller: Caller<Allocating>,
    },
    /// The ADDs of several interfaces of one pod, at least one.
    AddAll {
        requests: Vec<Allocate>,
        caller: Caller<AllocatingAll>,
    },
    /// A CNI DEL: a sandbox has ended.
    Del {
        request: Release,
        caller: Caller<Releasing>,
    },
    /// A CNI GC: the runtime lists the sandboxes that still exist.
    Gc {
        request: Collect,
        caller: Caller<Collecting>,
    },
}

/// The ADD: addresses for an attachment.
#[derive(Clone, Debug)]
pub struct Allocate {
    pub principal: Principal,
    pub trace_id: Option<[u8; 16]>,
    /// The attachment that needs addresses.
    pub key: AttachmentKey,
    pub pod: PodIdentity,
    /// The node's registered name.
    pub node: NodeName,
    pub boot: BootId,
    pub machine: Option<MachineId>,
    /// When the shim started, boot-time clock, ms.
    pub invoked_at_ms: u64,
    /// From which vSwitch; none = one of the node's zone.
    pub vswitch: Option<VSwitchName>,
    /// Specific addresses, at most one per family; empty = any.
    pub requested: Vec<IpAddr>,
    /// How long the caller still waits, ms from now.
    pub deadline_ms: u64,
    /// The session of the node's agent; none = the shim asks by itself.
    pub session: Option<SessionEpoch>,
    /// Lent addresses that the agent keeps for it, one per family; empty = none.
    pub offered: Vec<IpAddr>,
    /// The pod's `berth.io/` annotations, if the runtime passes them.
    pub annotations: Option<BTreeMap<String, String>>,
    /// The plugin that sets the interface up; none = the caller does not know it.
    pub plugin: Option<MainPlugin>,
    /// What its network's configuration says beyond the vSwitch; none = nothing.
    pub definition: Option<Arc<Definition>>,
}

/// How the main CNI plugin uses an address.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MainPlugin {
    /// The pods of one node may have addresses of several subnets.
    pub routes_subnets: bool,
    /// It is the gateway of its pods' link, with the subnet's first address if no other is said.
    pub is_gateway: bool,
    /// The node's own on that link.
    pub addresses: Vec<IpAddr>,
}

/// What the attachment holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Allocated {
    /// The allocation as the ledger has it.
    pub allocation: Arc<Allocation>,
    /// Its vSwitch: prefix lengths and gateways.
    pub vswitch: Arc<VSwitch>,
    /// The claim's name if the addresses are static.
    pub claim: Option<ClaimName>,
    /// The claim's hand-over number for this bind; 0 = it has none.
    pub handover: u32,
    /// False if a repeat found what an earlier call made.
    pub created: bool,
    /// The revision at which it became true.
    pub revision: Revision,
    /// None on a routed network.
    pub carrier: Option<Carrier>,
}

/// The DEL of one sandbox's interface.
#[derive(Clone, Debug)]
pub struct Release {
    pub principal: Principal,
    pub trace_id: Option<[u8; 16]>,
    /// The attachments to release.
    pub named: Named,
    /// The caller's node. It may be missing or unknown.
    pub node: Option<NodeName>,
    /// Also look on other nodes, in case this one was renamed. Not set for a caller that is a node itself.
    pub anywhere: bool,
    pub boot: BootId,
    pub machine: Option<MachineId>,
    /// When the shim started, boot-time clock, ms.
    pub invoked_at_ms: u64,
    /// Only this bind; none = key and `invoked_at_ms` decide.
    pub generation: Option<Generation>,
    /// How long the caller still waits, ms from now.
    pub deadline_ms: u64,
    /// The node's agent has seen the addresses gone from the pod's network namespace, in this session.
    pub link_gone: Option<SessionEpoch>,
    /// The node's agent gives it back unused, in this session.
    pub stranger: Option<(SessionEpoch, Stranger)>,
}

/// A host that Berth does not know, with an address that Berth had given.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stranger {
    pub address: IpAddr,
    /// Who answers for it on the node's link.
    pub host: EthernetAddress,
}

/// What a DEL did.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Released {
    /// The revision at which it became true.
    pub revision: Revision,
    /// False if there was nothing to release.
    pub released: bool,
}

/// The GC: this node's attachments of one network that are not listed end.
#[derive(Clone, Debug)]
pub struct Collect {
    pub principal: Principal,
    pub trace_id: Option<[u8; 16]>,
    pub cluster: ClusterName,
    pub network: NetworkName,
    pub node: NodeName,
    pub boot: BootId,
    pub machine: Option<MachineId>,
    /// When the shim started; what was bound by a later ADD of the same boot stays.
    pub invoked_at_ms: u64,
    /// These stay.
    pub valid: BTreeSet<(ContainerId, InterfaceName)>,
    /// How long the caller still waits, ms from now.
    pub deadline_ms: u64,
}

/// What a GC did.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Collected {
    /// The revision at which it became true.
    pub revision: Revision,
    /// How many attachments ended.
    pub released: u32,
}

pub fn proposal(
    principal: &Principal,
    trace_id: Option<[u8; 16]>,
    facts: Option<FactsVersion>,
    command: Command,
) -> Proposal {
    Proposal {
        principal: principal.clone(),
        request_id: RequestId::new("").expect("allowed"), // the empty text is one of those allowed
        trace_id,
        reason: Reason::new("").expect("allowed"), // the empty text is one of those allowed
        facts,
        command,
    }
}

// === impl Allocate ===

impl Allocate {
    /// Digest of what is asked for: a repeat with another digest is refused. Its layout is fixed for ever,
    /// because it is kept with the allocation.
    pub fn parameters(&self) -> [u8; 16] {
        let mut digest = blake3::Hasher::new();
        let vswitch = self.vswitch.as_ref().map_or(&[][..], VSwitchName::as_bytes);
        let pod = &self.pod;
        for text in [
            self.node.as_bytes(),
            pod.namespace.as_bytes(),
            pod.name.as_bytes(),
            pod.uid.as_bytes(),
            vswitch,
        ] {
            // No name holds a line end, so two lists of names never give one text.
            digest.update(text).update(b"\n");
        }
        for address in &self.requested {
            digest.update(address.to_string().as_bytes()).update(b"\n");
        }
        let mut first = [0; 16];
        first.copy_from_slice(&digest.finalize().as_bytes()[..16]);
        first
    }
}

// === impl Request ===

impl Request {
    pub fn refuse(self, failure: Failure) {
        match self {
            Self::Add { caller, .. } => caller.reply.answer(Err(failure)),
            Self::AddAll { caller, .. } => caller.reply.answer(Err(failure)),
            Self::Del { caller, .. } => caller.reply.answer(Err(failure)),
            Self::Gc { caller, .. } => caller.reply.answer(Err(failure)),
        }
    }
}

/// What a DEL's answer says to its caller.
pub fn released(answer: &Answer) -> Releasing {
    use berth_domain::outcome::Outcome;
    match &answer.result {
        Ok(Outcome::Released { released }) => Ok(Released {
            revision: answer.revision,
            released: *released,
        }),
        Ok(_) => Err(Failure::Unavailable {
            reason: "releasing the address returned an unexpected result; this is a bug in berthd, please report it".into(),
        }),
        Err(refusal) => Err(Failure::Refused(refusal.clone())),
    }
}
