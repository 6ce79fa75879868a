//! One leadership term: what its actors share, and how they reach each other. It dies with the term.
//!
//! The actors stand above it. None of them knows another one: it knows the messages that the other takes.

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
pub(crate) use ledger_view::{LedgerView, Promised, Standing, Uses};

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

/// A vSwitch's actor, as other actors reach it.
pub trait VSwitchRecipient:
    Recipient<Ask> + Recipient<GiveBack> + Recipient<Reload> + Recipient<Surveyed>
{
}
impl<A: Recipient<Ask> + Recipient<GiveBack> + Recipient<Reload> + Recipient<Surveyed>>
    VSwitchRecipient for A
{
}

/// A node's actor, as other actors reach it.
pub trait NodeRecipient: Recipient<Yield> + Recipient<SpareEnis> + Recipient<Scheduled> {}
impl<A: Recipient<Yield> + Recipient<SpareEnis> + Recipient<Scheduled>> NodeRecipient for A {}

/// The cloud's actor, as other actors reach it.
pub trait CloudRecipient: Recipient<Urgent> + Recipient<Survey> {}
impl<A: Recipient<Urgent> + Recipient<Survey>> CloudRecipient for A {}

/// Belongs to the actors' thread.
#[derive(Debug)]
pub struct Term {
    /// Raft's number.
    pub number: u64,
    /// Its ledger time.
    pub clock: LedgerClock,
    /// Nodes, vSwitches and claims, in step with what was applied.
    pub view: RefCell<LedgerView>,
    /// Where each vSwitch's actor is.
    pub vswitches: RefCell<BTreeMap<VSwitchId, Arc<dyn VSwitchRecipient>>>,
    /// Where the actor of each node in a pool is: a dry vSwitch asks it for warm addresses.
    pub pooled: RefCell<BTreeMap<NodeId, Arc<dyn NodeRecipient>>>,
    /// Which nodes wait for which claim.
    pub watchers: RefCell<HashMap<ClaimName, BTreeSet<NodeId>>>,
    /// Who hands claims over.
    pub router: Arc<dyn Recipient<ClaimAwaited>>,
    /// Where cloud calls are made; none until it is started.
    pub cloud: RefCell<Option<Arc<dyn CloudRecipient>>>,
    /// Whether there is a cloud that makes ENIs.
    pub makes_enis: Cell<bool>,
    /// What the cloud would not do.
    pub troubles: RefCell<CloudErrors>,
    /// How many addresses each vSwitch still has, those promised not counted.
    pub free: RefCell<BTreeMap<VSwitchId, u64>>,
    /// False once it is over: then no cloud call is sent any more.
    pub leads: Arc<AtomicBool>,
    /// Where commands go.
    pub journal: Address<Journal>,
    /// What Kubernetes says.
    pub facts: Facts,
    /// When node agents were heard of.
    pub sessions: Sessions,
    /// What nodes have room for.
    pub instance_types: InstanceTypes,
    /// What actors start from.
    pub ledger: LedgerReader,
}

// === impl Term ===

impl Term {
    /// A node wants to be woken when this claim changes.
    pub fn watch(&self, claim: ClaimName, node: NodeId) {
        self.router.deliver(ClaimAwaited(claim.clone()));
        self.watchers
            .borrow_mut()
            .entry(claim)
            .or_default()
            .insert(node);
    }
}
