//! The state of a node's `EniManager`: its ADDs and DELs in progress, and its warm (pre-allocated)
//! addresses.
//!
//! Each attachment (one interface of a sandbox) has a queue of requests, called a lane, which is
//! processed in order. An ADD passes through these submodules:
//! 1. `callers` puts the ADD into its lane.
//! 2. `advance` decides it, finds an address, and proposes the allocation to the ledger.
//! 3. `answers` handles the ledger's result, and replies to the caller.
//!
//! This code does no I/O. Its methods take the time and the shared data as a [`World`], and return
//! the actions to perform as [`Effect`]s.

mod advance;
mod answers;
mod bind_group;
mod callers;
mod dels;
mod drift;
mod inventory;
mod lending;
mod maintenance;
mod quota;
mod statics;
mod supplies;
mod waiting;

use super::choice::{Allocations, Choice, Found, Plan};
use super::supply::Supply;
use super::warm::Warm;
use crate::capacity::InstanceTypes;
use crate::eni_manager::work::*;
use crate::eni_model::NodeSpec;
use crate::sessions::Sessions;
use crate::term::message::{Purpose, Urgent};
use crate::term::{CloudErrors, LedgerView, Scope};
use berth_domain::Ledger;
use berth_domain::choose::{Families, NodeStock};
use berth_domain::command::Proposal;
use berth_domain::id::*;
use berth_domain::row::{self, Allocation, Eni, Node, VSwitch};
use berthd_facts::Facts;
use berthd_replica::definition::Ranges;
use berthd_replica::failure::Failure;
use berthd_replica::journal::LedgerClock;
use bind_group::GroupState;
use foldhash::fast::RandomState;
use lending::Lending;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;
use tracing::Span;

/// An ADD that has not been proposed yet fails this long before its caller's deadline, so that the
/// error still reaches the caller in time.
pub(crate) const ANSWER_BEFORE_DEADLINE_MS: u64 = 500;
/// A proposal that has not been written to the raft log yet is dropped this long before its
/// caller's deadline. For short deadlines, it is always given at least half of the time.
///
/// If the proposal committed any later, its caller would miss the result. It would also delay
/// requests whose callers are still waiting.
pub(crate) const COMMIT_BEFORE_DEADLINE_MS: u64 = 250;
/// The maximum number of times that the ledger may reject the address chosen for one ADD. After
/// that, the caller is told to retry, and the node's state is reloaded from the ledger.
pub(crate) const REFUSED_MAX: u32 = 3;
/// The maximum number of queued ADDs and DELs for one pod interface. A container runtime normally
/// has only one or two.
const LANE_MAX: usize = 16;

/// The read-only inputs of [`EniManagerState`]'s methods: the current time, and the data that all
/// of the leader's actors share.
#[derive(Clone, Copy)]
pub struct World<'a> {
    /// The current monotonic time, in ms.
    pub now_ms: u64,
    /// Converts between monotonic time and ledger time during this leader term.
    pub clock: LedgerClock,
    /// The leader's view of the ledger, with its nodes, vSwitches and claims.
    pub view: &'a LedgerView,
    /// The Kubernetes state that the operator reports.
    pub facts: &'a Facts,
    /// The number of free addresses in each vSwitch.
    pub free: &'a BTreeMap<VSwitchId, u64>,
    /// What the leader has recently received from each node's agent.
    pub sessions: &'a Sessions,
    /// The ENI and address limits of instance types.
    pub instance_types: &'a InstanceTypes,
    /// The current state of the cloud, or `None` if the cluster uses no cloud ENIs.
    pub cloud: Option<CloudWorld<'a>>,
}

/// The state of the cloud, as far as it affects a node's planning of ENIs.
#[derive(Clone, Copy)]
pub struct CloudWorld<'a> {
    /// The requests that the cloud has rejected, and the problems that audits have found.
    pub troubles: &'a CloudErrors,
    /// The number of free addresses in each vSwitch.
    pub free: &'a BTreeMap<VSwitchId, u64>,
}

impl World<'_> {
    /// Returns the current ledger time, in ms.
    pub(crate) fn ledger_ms(&self) -> u64 {
        self.clock.ledger_ms(self.now_ms)
    }

    /// Returns the node's ENI limits and pool settings, or `None` if the node is in no pool.
    pub(super) fn spec_of(&self, node: &Node) -> Option<NodeSpec> {
        Some(NodeSpec::of(
            node,
            self.view.pool_of(node)?,
            self.instance_types,
        ))
    }
}

impl CloudWorld<'_> {
    /// Returns true if the node currently cannot get addresses from this vSwitch. Either the cloud
    /// has recently rejected such a request, or the vSwitch is misconfigured.
    fn refuses(&self, node: NodeId, vswitch: VSwitchId, now_ms: u64) -> bool {
        let rests = |scope| self.troubles.pause_of(scope, now_ms).is_some();
        rests(Scope::VSwitch(vswitch))
            || rests(Scope::Pair(node, vswitch))
            || self.troubles.bad_vswitch(vswitch).is_some()
    }
}

/// An action that [`EniManagerState`] needs its actor to perform.
#[derive(Debug)]
pub enum Effect {
    /// Asks the nodes in pools, one after another, to delete unused ENIs.
    SpareEnis {
        /// The number of ENIs to delete.
        count: u32,
        /// The lowest node ID to ask.
        from: NodeId,
    },
    /// Proposes a command to the ledger. The result must be passed to
    /// [`EniManagerState::on_committed`].
    Propose {
        /// The command to propose.
        proposal: Proposal,
        /// The tracing span of the request that caused the proposal.
        span: Span,
        /// The monotonic time, shortly before the caller's deadline, after which the proposal may
        /// be dropped. `None` if no caller is waiting for it.
        until_ms: Option<u64>,
        /// Identifies the proposal when its result is passed back.
        tag: Tag,
    },
    /// Requests free addresses from the vSwitch's `IpAllocator`. The answer must be passed to
    /// [`EniManagerState::on_granted`].
    Ask {
        /// Identifies the request when its answer is passed back.
        number: u64,
        vswitch: VSwitchId,
        /// The IP families that are needed. Each granted set has one address of each family.
        families: Families,
        /// The ranges that the addresses must come from, or `None` for the whole vSwitch.
        ranges: Option<Ranges>,
        /// The maximum number of address sets to grant, with one set per pod interface.
        count: u32,
        /// Whether the addresses are for waiting pods, or are pre-allocated for later ones.
        purpose: Purpose,
        /// The monotonic time after which the addresses are no longer needed.
        give_up_at_ms: u64,
    },
    /// Returns granted but unused addresses to the vSwitch's `IpAllocator`.
    GiveBack {
        vswitch: VSwitchId,
        addresses: Vec<IpAddr>,
    },
    /// Notifies the cloud actor that pods are waiting for this cloud job, so that it raises the
    /// job's priority.
    Urgent(Urgent),
    /// Calls [`EniManagerState::on_wake`] at this monotonic time.
    WakeAt(u64),
    /// Calls [`EniManagerState::on_wake`] when this claim changes.
    Watch(ClaimName),
    /// Calls [`EniManagerState::flush`] after the messages that are already in the mailbox, so that
    /// their address requests can be combined.
    FlushSoon,
    /// Calls [`EniManagerState::restock`] after a short delay. The delay lets more pods arrive, so
    /// that they can share a cloud API call. One call can assign addresses for ten pods.
    PlanSoon,
    /// Reloads this node's state and this vSwitch's free addresses from the ledger, because the
    /// ledger rejected several choices in a row.
    Refresh(VSwitchId),
}

/// Identifies what a proposal was for, so that its result can be routed back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Tag {
    /// The proposal is for a single ADD or DEL.
    Work {
        /// The attachment (one interface of a sandbox) that the ADD or DEL is for.
        key: Arc<AttachmentKey>,
        /// The proposal's sequence number, which distinguishes it from other proposals for the
        /// attachment.
        number: u64,
    },
    /// The proposal allocates several interfaces of one pod together.
    GroupState {
        /// The number that identifies the `BindGroup` of these interfaces.
        number: u64,
    },
    /// The proposal starts a cloud job.
    Begin {
        /// The key of the proposed job in [`super::supply::Supply`].
        number: u64,
        /// The vSwitch that granted `addresses` for the job. They are returned to it if the job
        /// does not start.
        vswitch: VSwitchId,
        addresses: Vec<IpAddr>,
    },
    /// The proposal lends these warm (pre-allocated) addresses to the node's agent, which can give
    /// them to pods while there is no leader.
    Lend { addresses: Vec<IpAddr> },
    /// The proposal frees warm (pre-allocated) addresses that the node no longer needs.
    Free {
        /// The addresses that the node gives up.
        addresses: Vec<IpAddr>,
    },
    /// The proposal adds warm (pre-allocated) addresses to the node.
    Stock {
        /// The vSwitch that the addresses come from.
        vswitch: VSwitchId,
        /// The addresses that the vSwitch granted.
        addresses: Vec<IpAddr>,
        /// The number of address sets that were requested.
        count: u32,
    },
}

/// One node's allocations, requests in progress, and warm (pre-allocated) addresses. `lanes` has
/// the queue of ADDs and DELs for each pod interface.
#[derive(Debug)]
pub struct EniManagerState {
    node: Arc<Node>,
    allocations: Allocations,
    lanes: HashMap<Arc<AttachmentKey>, VecDeque<Work>, RandomState>,
    /// The groups of ADDs that are allocated together, by group number.
    bind_groups: BTreeMap<u64, GroupState>,
    /// The pod interfaces whose request queues must be processed again. An ADD was removed from
    /// each of these queues, because the group that it belonged to had failed.
    cleared: Vec<Arc<AttachmentKey>>,
    /// The pod interfaces whose ADDs need free addresses that have not been requested yet, grouped
    /// by the kind of address. `flush` sends one request for each group.
    wanted: BTreeMap<AskKey, Vec<Arc<AttachmentKey>>>,
    asked: BTreeMap<u64, PendingAsk>,
    jobs: BTreeMap<u64, Job>,
    warm: Warm,
    supply: Supply,
    lending: Lending,
    /// A counter that provides unique numbers for proposals, address requests, groups and GCs.
    number: u64,
}

/// The vSwitch, IP families and ranges that an ADD needs. ADDs with the same values share one
/// request to the `IpAllocator`.
type AskKey = (VSwitchId, Families, Option<Ranges>);

/// A request for free addresses that the vSwitch's `IpAllocator` has not answered yet.
#[derive(Debug)]
struct PendingAsk {
    vswitch: VSwitchId,
    families: Families,
    ranges: Option<Ranges>,
    count: u32,
    /// The attachments that are waiting for the addresses, in order. Empty if the addresses are for
    /// pre-allocation or a cloud job.
    keys: VecDeque<Arc<AttachmentKey>>,
    give_up_at_ms: u64,
    /// The reason why the vSwitch could not grant enough addresses, once its answer has arrived.
    shortage: Option<Failure>,
    for_job: bool,
}

/// A copy of one node's rows in the ledger, from which its actor's state is built.
#[derive(Clone, Debug)]
pub struct NodeSnapshot {
    pub node: Arc<Node>,
    /// The allocations of the node's pods.
    pub allocations: Vec<Arc<Allocation>>,
    /// The node's warm (pre-allocated) addresses.
    pub stock: NodeStock,
    pub enis: Vec<Arc<Eni>>,
    /// The cloud jobs in progress that add ENIs or addresses to the node, or remove them.
    pub jobs: Vec<Arc<row::Job>>,
    /// The ledger revision at which the snapshot was taken.
    pub revision: Revision,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Observation {
    /// The number of pod interfaces that have addresses.
    pub allocations: usize,
    /// The number of pod interfaces with an ADD or DEL in progress.
    pub in_hand: usize,
    /// The attachment of each waiting ADD, with the reason why it waits.
    pub parked: Vec<(String, String)>,
    /// The number of warm (pre-allocated) addresses.
    pub warm: usize,
}

// === impl NodeSnapshot ===

impl NodeSnapshot {
    /// Copies the node's rows from the ledger, or returns `None` if the node does not exist. This
    /// is cheap, because a node has at most a few hundred allocations.
    pub fn of(ledger: &Ledger, id: NodeId) -> Option<Self> {
        Some(Self {
            node: Arc::clone(ledger.node(id)?),
            allocations: ledger.node_allocations(id).cloned().collect(),
            stock: NodeStock::new(ledger, id)?,
            enis: ledger.enis_of(id).cloned().collect(),
            jobs: { ledger.jobs_of(id) }
                .chain(ledger.jobs_from(id))
                .cloned()
                .collect(),
            revision: ledger.revision(),
        })
    }
}

// === impl EniManagerState ===

impl EniManagerState {
    /// Creates the state from a snapshot of the ledger.
    pub fn new(snapshot: NodeSnapshot) -> Self {
        Self {
            warm: Warm::new(snapshot.stock),
            supply: Supply::new(snapshot.enis, snapshot.jobs),
            node: snapshot.node,
            allocations: Allocations::new(snapshot.allocations),
            lanes: HashMap::default(),
            bind_groups: BTreeMap::new(),
            cleared: Vec::new(),
            wanted: BTreeMap::new(),
            asked: BTreeMap::new(),
            jobs: BTreeMap::new(),
            lending: Lending::default(),
            number: 0,
        }
    }
}

/// Builds the choice for an ADD from the plan's requested addresses and the newly found `set`, with
/// IPv4 first.
fn build_choice(
    plan: &Plan,
    vswitch: &VSwitch,
    eni: Option<EniId>,
    set: Vec<IpAddr>,
    found: Found,
) -> Choice {
    let mut addresses = plan.requested.clone();
    addresses.extend(set);
    addresses.sort_by_key(IpAddr::is_ipv6);
    Choice {
        vswitch: vswitch.id,
        eni,
        addresses,
        claim: plan.claim.clone(),
        facts: plan.facts,
        found,
    }
}

fn lane_full() -> Failure {
    Failure::Busy {
        what: "too many requests are waiting for this pod's interface",
        retry_after_ms: 100,
    }
}
