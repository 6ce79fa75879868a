//! The server's internal types for the CNI requests ADD, DEL and GC, and for their results.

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

/// The result of an ADD.
pub type Allocating = Result<Allocated, Failure>;
/// The result of an ADD for several interfaces, with one item per interface in the requested order.
pub type AllocatingAll = Result<Vec<Allocated>, Failure>;
/// The result of a CNI DEL request.
pub type Releasing = Result<Released, Failure>;
/// The result of a CNI GC request.
pub type Collecting = Result<Collected, Failure>;

/// A caller that waits for a result: the channel for the reply, and the request's tracing span.
#[derive(Debug)]
pub struct Caller<T> {
    pub span: Span,
    pub reply: Reply<T>,
}

/// A CNI request and its caller, as it is passed to the actor that manages the node.
#[derive(Debug)]
pub enum Request {
    /// A CNI ADD, which requests addresses for a sandbox.
    Add {
        request: Arc<Allocate>,
        caller: Caller<Allocating>,
    },
    /// The ADDs for several interfaces of one pod, handled together. The list is never empty.
    AddAll {
        requests: Vec<Allocate>,
        caller: Caller<AllocatingAll>,
    },
    /// A CNI DEL, which releases the addresses of a sandbox that has ended.
    Del {
        request: Release,
        caller: Caller<Releasing>,
    },
    /// A CNI GC, which lists the sandboxes that still exist so that the others can be released.
    Gc {
        request: Collect,
        caller: Caller<Collecting>,
    },
}

/// A CNI ADD request, which asks for addresses for one interface of a sandbox.
#[derive(Clone, Debug)]
pub struct Allocate {
    pub principal: Principal,
    pub trace_id: Option<[u8; 16]>,
    /// Identifies the attachment (cluster, network, sandbox and interface) that needs addresses.
    pub key: AttachmentKey,
    pub pod: PodIdentity,
    /// The name under which the pod's node is registered.
    pub node: NodeName,
    pub boot: BootId,
    pub machine: Option<MachineId>,
    /// The time at which the runtime started `berth-cni` for this call, in milliseconds since the
    /// node booted.
    pub invoked_at_ms: u64,
    /// The vSwitch to allocate from. With `None`, the server chooses one in the node's zone.
    pub vswitch: Option<VSwitchName>,
    /// The specific addresses requested, at most one per family. If empty, any address will do.
    pub requested: Vec<IpAddr>,
    /// How much longer the caller will wait for the answer, in milliseconds.
    pub deadline_ms: u64,
    /// The session of the node's agent, or `None` if `berth-cni` calls the server directly.
    pub session: Option<SessionEpoch>,
    /// The addresses that the node's agent proposes for this ADD, one per family. The agent takes
    /// them from the addresses that the servers have lent to its node. Empty if it proposes none.
    pub offered: Vec<IpAddr>,
    /// The pod's `berth.io/` annotations, if the container runtime passes them to the plugin.
    pub annotations: Option<BTreeMap<String, String>>,
    /// How the main CNI plugin, which creates the interface, uses the address. `None` if the caller
    /// does not know.
    pub plugin: Option<MainPlugin>,
    /// The subnets, ranges and other address settings from the network's CNI configuration, if it
    /// has any.
    pub definition: Option<Arc<Definition>>,
}

/// Describes how the main CNI plugin, which creates the pod's interface, uses the assigned address.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MainPlugin {
    /// True if the plugin routes between subnets, so that the pods on one node may have addresses
    /// from different subnets.
    pub routes_subnets: bool,
    /// True if the plugin acts as the gateway on its pods' link. It then takes the subnet's first
    /// address, unless another gateway is configured.
    pub is_gateway: bool,
    /// The node's own addresses on the pods' link.
    pub addresses: Vec<IpAddr>,
}

/// The result of a successful ADD: the assigned addresses, and what the node needs to configure
/// them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Allocated {
    /// The allocation's row in the ledger.
    pub allocation: Arc<Allocation>,
    /// The vSwitch that the addresses belong to, which gives their prefix lengths and gateways.
    pub vswitch: Arc<VSwitch>,
    /// The name of the claim, if the addresses are static.
    pub claim: Option<ClaimName>,
    /// A counter that makes BGP routers prefer the route to this pod over routes to earlier pods
    /// with the same address. It grows each time the address passes to a new pod, and is 0 if no
    /// such counter is kept.
    pub handover: u32,
    /// True if this call created the allocation, and false if it repeated an earlier ADD.
    pub created: bool,
    /// The ledger revision at which this result took effect.
    pub revision: Revision,
    /// The ENI that carries the addresses, or `None` on a routed network without ENIs.
    pub carrier: Option<Carrier>,
}

/// A CNI DEL request, which releases the addresses of a sandbox's interface.
#[derive(Clone, Debug)]
pub struct Release {
    pub principal: Principal,
    pub trace_id: Option<[u8; 16]>,
    /// Identifies the sandbox, and the interface if it is known, whose addresses are to be
    /// released.
    pub named: Named,
    /// The name of the caller's node. It may be absent, or name a node that is not registered.
    pub node: Option<NodeName>,
    /// If true, also searches other nodes for the sandbox, in case the node was renamed. Never set
    /// if the caller is authenticated as a node.
    pub anywhere: bool,
    pub boot: BootId,
    pub machine: Option<MachineId>,
    /// The time at which the runtime started `berth-cni` for this call, in milliseconds since the
    /// node booted.
    pub invoked_at_ms: u64,
    /// If set, only the allocation with this generation is released. Otherwise, the attachment's
    /// key and `invoked_at_ms` select it.
    pub generation: Option<Generation>,
    /// How much longer the caller will wait for the answer, in milliseconds.
    pub deadline_ms: u64,
    /// Set if the node's agent has confirmed that the addresses are gone from the pod's network
    /// namespace. The value identifies the agent's session with the servers.
    pub link_gone: Option<SessionEpoch>,
    /// Set if the agent gives the address back because another host on the network already uses it.
    /// The value holds the agent's session and that host.
    pub stranger: Option<(SessionEpoch, Stranger)>,
}

/// A host that Berth does not know, and that already uses an address which Berth has just assigned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stranger {
    pub address: IpAddr,
    /// The MAC address of the host that answered for the address on the node's link.
    pub host: EthernetAddress,
}

/// The result of a CNI DEL request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Released {
    /// The ledger revision at which this result took effect.
    pub revision: Revision,
    /// True if an allocation was released, and false if there was nothing to release.
    pub released: bool,
}

/// A CNI GC request. It releases this node's attachments to one network, except those listed in
/// `valid`.
#[derive(Clone, Debug)]
pub struct Collect {
    pub principal: Principal,
    pub trace_id: Option<[u8; 16]>,
    pub cluster: ClusterName,
    pub network: NetworkName,
    pub node: NodeName,
    pub boot: BootId,
    pub machine: Option<MachineId>,
    /// The time at which the runtime started `berth-cni` for this call, in milliseconds since the
    /// node booted. Allocations made by later ADDs of the same boot are kept.
    pub invoked_at_ms: u64,
    /// The attachments that still exist and must be kept, as pairs of sandbox id and interface
    /// name.
    pub valid: BTreeSet<(ContainerId, InterfaceName)>,
    /// How much longer the caller will wait for the answer, in milliseconds.
    pub deadline_ms: u64,
}

/// The result of a CNI GC request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Collected {
    /// The ledger revision at which this result took effect.
    pub revision: Revision,
    /// The number of attachments that were released.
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
        // An empty request ID is always valid.
        request_id: RequestId::new("").expect("allowed"),
        trace_id,
        // An empty reason is always valid.
        reason: Reason::new("").expect("allowed"),
        facts,
        command,
    }
}

// === impl Allocate ===

impl Allocate {
    /// Returns a hash of the request's parameters. A repeated ADD is refused if its hash differs
    /// from the first ADD's. The way the hash is computed must never change, because it is stored
    /// with the allocation.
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
            // Separate the names with newlines. Names cannot contain one, so different lists of
            // names never produce the same input.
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

/// Converts the ledger's answer to a release command into the result of the DEL.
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
