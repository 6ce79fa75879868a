//! The state that all actors of one leader term share, and the handles through which they reach
//! each other. It is dropped when the term ends.
//!
//! The actors depend on this module, but not on each other. Each uses only the message types that
//! the others accept.

mod cloud_errors;
mod cloud_limits;
mod drift;
mod ledger_reader;
mod ledger_view;
pub mod message;

pub(crate) use cloud_errors::{CloudErrors, Scope};
pub use cloud_errors::{Holder, Trouble};
pub use cloud_limits::CloudLimits;
pub use drift::{Drift, Flaw};
pub use ledger_reader::{LedgerReader, SpawnBlocking};
pub(crate) use ledger_view::{ClaimLocation, LedgerView, Promised, Uses};

use crate::capacity::InstanceTypes;
use crate::sessions::Sessions;
use berth_actors::{Address, Recipient};
use berth_domain::id::{ClaimName, NodeId, VSwitchId};
use berthd_facts::Facts;
use berthd_replica::journal::{Journal, LedgerClock};
use message::{
    Ask, ClaimAwaited, GiveBack, Reload, Scheduled, SpareEnis, Survey, Surveyed, Urgent, Yield,
};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

/// The messages that other actors can send to a vSwitch's `IpAllocator`.
pub trait VSwitchRecipient:
    Recipient<Ask> + Recipient<GiveBack> + Recipient<Reload> + Recipient<Surveyed>
{
}
impl<A: Recipient<Ask> + Recipient<GiveBack> + Recipient<Reload> + Recipient<Surveyed>>
    VSwitchRecipient for A
{
}

/// The messages that other actors can send to a node's `EniManager`.
pub trait NodeRecipient: Recipient<Yield> + Recipient<SpareEnis> + Recipient<Scheduled> {}
impl<A: Recipient<Yield> + Recipient<SpareEnis> + Recipient<Scheduled>> NodeRecipient for A {}

/// The messages that other actors can send to the `CloudActor`.
pub trait CloudRecipient: Recipient<Urgent> + Recipient<Survey> {}
impl<A: Recipient<Urgent> + Recipient<Survey>> CloudRecipient for A {}

/// The state that all actors of one leader term share. It is used only on the actors' thread.
#[derive(Debug)]
pub struct Term {
    /// The raft term number.
    pub number: u64,
    /// Converts between monotonic time and ledger time during this term.
    pub clock: LedgerClock,
    /// A copy of the ledger's nodes, vSwitches and claims, which is updated with every applied
    /// change.
    pub view: RefCell<LedgerView>,
    /// The `IpAllocator` actor of each vSwitch.
    pub vswitches: RefCell<BTreeMap<VSwitchId, Arc<dyn VSwitchRecipient>>>,
    /// The `EniManager` actor of each node in a pool. For example, an exhausted vSwitch uses this
    /// to ask nodes to release warm (pre-allocated) addresses.
    pub pooled: RefCell<BTreeMap<NodeId, Arc<dyn NodeRecipient>>>,
    /// Maps each claim to the nodes that have an ADD waiting for it.
    pub watchers: RefCell<HashMap<ClaimName, BTreeSet<NodeId>>>,
    /// The router. Actors ask it to check whether the pod that holds a claim is gone, when another
    /// pod is waiting for that claim.
    pub router: Arc<dyn Recipient<ClaimAwaited>>,
    /// The actor that makes cloud API calls, or `None` if it has not been started.
    pub cloud: RefCell<Option<Arc<dyn CloudRecipient>>>,
    /// True if a cloud is configured, and pod addresses are on its ENIs.
    pub makes_enis: Cell<bool>,
    /// The requests that the cloud has rejected, and the problems that audits have found.
    pub troubles: RefCell<CloudErrors>,
    /// The number of free addresses in each vSwitch, not counting those reserved for nodes.
    pub free: RefCell<BTreeMap<VSwitchId, u64>>,
    /// Becomes false when the term ends. No cloud API call is sent after that.
    pub leads: Arc<AtomicBool>,
    /// The journal, which batches proposed commands into raft entries.
    pub journal: Address<Journal>,
    /// The Kubernetes state that the operator reports.
    pub facts: Facts,
    /// What the leader has recently received from each node's agent.
    pub sessions: Sessions,
    /// The ENI and address limits of instance types.
    pub instance_types: InstanceTypes,
    /// Reads snapshots of the ledger, from which the actors start.
    pub ledger: LedgerReader,
}

// === impl Term ===

impl Term {
    /// Registers the node's actor to be woken when this claim changes, and asks the router to check
    /// whether the claim's current pod is gone.
    pub fn watch(&self, claim: ClaimName, node: NodeId) {
        self.router.deliver(ClaimAwaited(claim.clone()));
        self.watchers
            .borrow_mut()
            .entry(claim)
            .or_default()
            .insert(node);
    }
}
