//! The EniManager's state: its attachments in flight, their order and retries, and its warm addresses.
//!
//! Pure: time, the view and the facts come in with each call, and what is to be done goes out through [`Effect`].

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

/// Before its caller's deadline by this much an ADD that is not proposed is given up, so that the answer arrives in time.
pub(crate) const ANSWER_BEFORE_DEADLINE_MS: u64 = 500;
/// Before its caller's deadline by this much, or by half of what is left, what is in no entry is given up: committed later
/// it would be one more that nobody hears of, in front of others whose callers are still there.
pub(crate) const COMMIT_BEFORE_DEADLINE_MS: u64 = 250;
/// Choices that the ledger may refuse before the caller is told to come again and the view is loaded anew.
pub(crate) const REFUSED_MAX: u32 = 3;
/// Works that one attachment may have waiting; a runtime has one or two.
const LANE_MAX: usize = 16;

/// What the state looks at.
#[derive(Clone, Copy)]
pub struct World<'a> {
    /// Monotonic.
    pub now_ms: u64,
    /// This term's ledger time.
    pub clock: LedgerClock,
    /// Nodes, vSwitches, claims.
    pub view: &'a LedgerView,
    /// What Kubernetes says.
    pub facts: &'a Facts,
    /// How many addresses each vSwitch still has.
    pub free: &'a BTreeMap<VSwitchId, u64>,
    /// When node agents were heard of.
    pub sessions: &'a Sessions,
    /// What nodes have room for.
    pub instance_types: &'a InstanceTypes,
    /// What is asked of the cloud; none = there is none.
    pub cloud: Option<CloudWorld<'a>>,
}

/// What is known of the cloud.
#[derive(Clone, Copy)]
pub struct CloudWorld<'a> {
    /// What it would not do.
    pub troubles: &'a CloudErrors,
    /// How many addresses each vSwitch still has.
    pub free: &'a BTreeMap<VSwitchId, u64>,
}

impl World<'_> {
    /// Ledger time now, ms.
    pub(crate) fn ledger_ms(&self) -> u64 {
        self.clock.ledger_ms(self.now_ms)
    }

    /// None = the node is in no pool.
    pub(super) fn spec_of(&self, node: &Node) -> Option<NodeSpec> {
        Some(NodeSpec::of(
            node,
            self.view.pool_of(node)?,
            self.instance_types,
        ))
    }
}

impl CloudWorld<'_> {
    /// Whether the cloud gives this node nothing of this vSwitch for now.
    fn refuses(&self, node: NodeId, vswitch: VSwitchId, now_ms: u64) -> bool {
        let rests = |scope| self.troubles.rests(scope, now_ms).is_some();
        rests(Scope::VSwitch(vswitch))
            || rests(Scope::Pair(node, vswitch))
            || self.troubles.bad_vswitch(vswitch).is_some()
    }
}

#[derive(Debug)]
pub enum Effect {
    /// Ask the nodes in pools to delete unused ENIs.
    SpareEnis {
        /// How many ENIs are to be deleted.
        count: u32,
        /// The first node that is asked.
        from: NodeId,
    },
    /// Give this to the journal and bring back what came of it.
    Propose {
        /// The command.
        proposal: Proposal,
        /// The request it belongs to.
        span: Span,
        /// Then nobody waits for it any more; monotonic. None = it is nobody's in particular.
        until_ms: Option<u64>,
        /// Comes back with the answer.
        tag: Tag,
    },
    /// Ask the IpAllocator and bring back what it grants.
    Ask {
        /// Comes back with the grant.
        number: u64,
        vswitch: VSwitchId,
        /// Which families each set must have.
        families: Families,
        /// Only out of these; none = any.
        ranges: Option<Ranges>,
        /// At most so many sets.
        count: u32,
        /// For waiting pods, or for later.
        purpose: Purpose,
        /// Then nobody waits any more; monotonic.
        give_up_at_ms: u64,
    },
    /// Tell the IpAllocator that these promised addresses are not needed.
    GiveBack {
        vswitch: VSwitchId,
        addresses: Vec<IpAddr>,
    },
    /// Pods wait for what this job brings.
    Urgent(Urgent),
    /// Call [`EniManagerState::on_wake`] at that monotonic time.
    WakeAt(u64),
    /// Call [`EniManagerState::on_wake`] when this claim changes.
    Watch(ClaimName),
    /// Call [`EniManagerState::flush`] once everything that has come by now was handled.
    FlushSoon,
    /// Call [`EniManagerState::restock`] in a moment: more pods may come by then, and one call of the cloud serves ten.
    Gather,
    /// What was chosen from was wrong several times: draw this vSwitch and this node anew.
    Refresh(VSwitchId),
}

/// Names a proposal to its answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Tag {
    /// An attachment's ADD or DEL.
    Work {
        /// The attachment that the call is about.
        key: Arc<AttachmentKey>,
        /// Which of its proposals.
        number: u64,
    },
    /// The ADDs of a pod's interfaces, which are bound together.
    GroupState {
        /// Their pact's.
        number: u64,
    },
    /// A job's begin, by number.
    Begin {
        /// See [`super::supply::Supply`].
        number: u64,
        /// Whose addresses were promised for it.
        vswitch: VSwitchId,
        addresses: Vec<IpAddr>,
    },
    /// Warm ones that are lent to the node's agent.
    Lend { addresses: Vec<IpAddr> },
    /// Warm ones that the node needs no more.
    Free {
        /// The addresses that the node gives up.
        addresses: Vec<IpAddr>,
    },
    /// Warm addresses.
    Stock {
        /// Whose addresses.
        vswitch: VSwitchId,
        /// Which were promised for it.
        addresses: Vec<IpAddr>,
        /// How many sets were asked for.
        count: u32,
    },
}

#[derive(Debug)]
pub struct EniManagerState {
    node: Arc<Node>,
    allocations: Allocations,
    lanes: HashMap<Arc<AttachmentKey>, VecDeque<Work>, RandomState>,
    /// ADDs that are bound together, by the number of their pact.
    together: BTreeMap<u64, GroupState>,
    /// Lanes that such ADDs were taken out of.
    cleared: Vec<Arc<AttachmentKey>>,
    /// ADDs that wait for addresses nobody has been asked for yet.
    wanted: BTreeMap<AskKey, Vec<Arc<AttachmentKey>>>,
    asked: BTreeMap<u64, Asked>,
    jobs: BTreeMap<u64, Job>,
    warm: Warm,
    supply: Supply,
    lending: Lending,
    /// Numbers proposals, asks and jobs.
    number: u64,
}

/// ADDs that agree in this share one ask.
type AskKey = (VSwitchId, Families, Option<Ranges>);

#[derive(Debug)]
struct Asked {
    vswitch: VSwitchId,
    families: Families,
    ranges: Option<Ranges>,
    count: u32,
    /// Who waits, in order; empty if it is for later.
    keys: VecDeque<Arc<AttachmentKey>>,
    give_up_at_ms: u64,
    /// Why there are not enough, once that was said.
    dry: Option<Failure>,
    for_job: bool,
}

/// What the ledger knows of a node when its actor starts.
#[derive(Clone, Debug)]
pub struct NodeSnapshot {
    pub node: Arc<Node>,
    /// What is bound there.
    pub allocations: Vec<Arc<Allocation>>,
    /// What is warm there.
    pub stock: NodeStock,
    pub enis: Vec<Arc<Eni>>,
    /// Cloud calls under way for it.
    pub jobs: Vec<Arc<row::Job>>,
    /// As of.
    pub revision: Revision,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Observation {
    /// Attachments that hold addresses.
    pub allocations: usize,
    /// Attachments with an ADD or DEL in hand.
    pub in_hand: usize,
    /// Why each parked ADD waits.
    pub parked: Vec<(String, String)>,
    /// Warm addresses.
    pub warm: usize,
}

// === impl NodeSnapshot ===

impl NodeSnapshot {
    /// As the ledger has it; none = the node is gone. There are a few hundred allocations at most.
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
    /// As the ledger has it.
    pub fn new(snapshot: NodeSnapshot) -> Self {
        Self {
            warm: Warm::new(snapshot.stock),
            supply: Supply::new(snapshot.enis, snapshot.jobs),
            node: snapshot.node,
            allocations: Allocations::new(snapshot.allocations),
            lanes: HashMap::default(),
            together: BTreeMap::new(),
            cleared: Vec::new(),
            wanted: BTreeMap::new(),
            asked: BTreeMap::new(),
            jobs: BTreeMap::new(),
            lending: Lending::default(),
            number: 0,
        }
    }
}

/// IPv4 first: what was asked for and what was found.
fn chosen(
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
