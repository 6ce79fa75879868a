//! Manages the actors of one leader term: starts them on demand, passes applied ledger changes to
//! them, and stops them.

use super::housekeeping::Housekeeping;
use crate::cloud::{self, CloudActor, Provision};
use crate::eni_manager::{self, EniManager};
use crate::ip_allocator::message::{Changed, NodeEnded};
use crate::ip_allocator::{self, IpAllocator};
use crate::term::Term;
use berth_actors::{Address, Spawner};
use berth_domain::id::{ClaimName, ClusterId, NodeId, VSwitchId};
use berth_domain::outcome::Refusal;
use berth_domain::row::{Change, VSwitch};
use berthd_replica::failure::Failure;
use berthd_replica::feed::{Batches, RevisionedChange};
use berthd_replica::journal::VersionRaised;
use berthd_replica::machine::Effect;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

#[derive(Debug)]
pub(super) struct TermActors {
    pub term: Rc<Term>,
    /// The nodes' actors. The map is ordered, like all collections used to broadcast messages, so
    /// that simulation runs are reproducible.
    pub nodes: BTreeMap<NodeId, Address<EniManager>>,
    pub vswitches: BTreeMap<VSwitchId, Address<IpAllocator>>,
    /// The cloud actor, or `None` if it has not been started.
    pub cloud: Option<Address<CloudActor>>,
    pub mailboxes: Mailboxes,
    pub housekeeping: Housekeeping,
}

/// The mailbox capacities of a term's actors. Requests beyond these are rejected as busy.
#[derive(Clone, Copy, Debug)]
pub struct Mailboxes {
    /// The capacity of a node's mailbox. A node starts at most a few hundred pods.
    pub node: usize,
    /// The capacity of a vSwitch's mailbox. Each node has at most one pending request for each kind
    /// of address.
    pub vswitch: usize,
}

/// The capacity of the cloud actor's mailbox. Only a few hundred results of calls and job reports
/// are pending at a time. Ledger changes are delivered regardless of this limit.
const CLOUD_MESSAGES_MAX: usize = 16_384;

// === impl Mailboxes ===

impl Default for Mailboxes {
    fn default() -> Self {
        Self {
            node: 1_024,
            vswitch: 16_384,
        }
    }
}

// === impl TermActors ===

impl TermActors {
    /// Returns the address of the node's actor, and starts that actor if it is not running.
    pub fn node(&mut self, id: NodeId, spawner: &Spawner) -> &Address<EniManager> {
        let term = &self.term;
        let capacity = self.mailboxes.node;
        let start = || spawner.spawn(EniManager::new(id, Rc::clone(term)), capacity);
        let address = self.nodes.entry(id).or_insert_with(start);
        if !address.is_open() {
            // The actor has stopped by itself. Free the addresses that were reserved for it, and
            // start a new actor from the ledger.
            for vswitch in self.vswitches.values() {
                vswitch.deliver(NodeEnded(id));
            }
            *address = spawner.spawn(EniManager::new(id, Rc::clone(term)), capacity);
        }
        let view = term.view.borrow();
        if view.node_by_id(id).is_some_and(|node| node.pool.is_some()) {
            term.pooled
                .borrow_mut()
                .insert(id, Arc::new(address.clone()));
        }
        address
    }

    /// Returns the reason why a node in a pool cannot get more addresses. This is a cloud error for
    /// one of the pool's vSwitches in the node's zone, if there is one. Otherwise it is the node's
    /// reduced capacity.
    pub fn why_node_lacks_addresses(&self, node: NodeId) -> Option<String> {
        let view = self.term.view.borrow();
        let troubles = self.term.troubles.borrow();
        let node = view.node_by_id(node)?;
        let is_near = |id: &&VSwitchId| {
            let row = view.vswitch_by_id(**id);
            row.is_some_and(|row| row.zone == node.zone)
        };
        let mut near = view.pool_of(node)?.vswitches.iter().filter(is_near);
        let why = near.find_map(|id| troubles.why(node.id, *id));
        why.map(str::to_owned)
            .or_else(|| crate::capacity::why_reduced(node))
    }

    pub(crate) fn start_vswitch(&mut self, row: Arc<VSwitch>, spawner: &Spawner) {
        let id = row.id;
        let actor = IpAllocator::new(row, Rc::clone(&self.term));
        let address = spawner.spawn(actor, self.mailboxes.vswitch);
        let recipient = Arc::new(address.clone());
        self.term.vswitches.borrow_mut().insert(id, recipient);
        self.vswitches.insert(id, address);
    }

    /// Starts the cloud actor, which runs all cloud jobs. It also starts the actors of all nodes in
    /// pools, because they pre-allocate addresses without waiting for a request.
    pub(crate) fn start_cloud(
        &mut self,
        cluster: ClusterId,
        provision: Provision,
        spawner: &Spawner,
    ) {
        let makes_enis = provision.makes_enis;
        self.term.makes_enis.set(makes_enis);
        let actor = CloudActor::new(cluster, provision, Rc::clone(&self.term));
        let address = spawner.spawn(actor, CLOUD_MESSAGES_MAX);
        self.term.cloud.replace(Some(Arc::new(address.clone())));
        self.cloud = Some(address);
        if !makes_enis {
            return;
        }
        let pooled: BTreeSet<NodeId> = {
            let view = self.term.view.borrow();
            let pooled = view.nodes().filter(|node| node.pool.is_some());
            pooled.map(|node| node.id).collect()
        };
        for node in pooled {
            self.node(node, spawner);
        }
    }

    /// Applies ledger changes to the shared view of the ledger, and then forwards them to the
    /// actors. This order ensures that the view already includes every change that an actor
    /// receives.
    pub fn apply(&mut self, effects: Vec<Effect>, spawner: &Spawner) {
        let mut batches = Batches::default();
        for effect in &effects {
            self.housekeeping.due_ms = effect.next_due_ms;
            batches.add_groups(&effect.groups);
        }
        let before = self.term.view.borrow().revision();
        if batches.revision <= before {
            return;
        }
        let rows = std::mem::take(&mut batches.rows);
        for (_, change) in rows.into_iter().filter(|(revision, _)| *revision > before) {
            self.observe(&change, spawner);
        }
        self.term.view.borrow_mut().set_revision(batches.revision);
        self.broadcast(&batches.everyone);
        if let Some(cloud) = &self.cloud
            && !batches.cloud.is_empty()
        {
            cloud.deliver(cloud::Changed(std::mem::take(&mut batches.cloud)));
        }
        for (id, changes) in batches.vswitches {
            if let Some(address) = self.vswitches.get(&id) {
                address.deliver(Changed(changes));
            }
        }
        for (id, changes) in batches.nodes {
            if let Some(address) = self.nodes.get(&id) {
                address.deliver(eni_manager::Changed(changes));
            }
        }
        let moved: Vec<ClaimName> = {
            let view = self.term.view.borrow();
            let rows = batches.moved.iter().filter_map(|id| view.claim_by_id(*id));
            rows.map(|row| row.name.clone()).collect()
        };
        let changed = batches.claims.iter().chain(&moved);
        changed.for_each(|claim| self.wake_watchers(claim));
    }

    /// Wakes the actors of the nodes that have an ADD waiting for this claim.
    pub(super) fn wake_watchers(&self, claim: &ClaimName) {
        let woken = self.term.watchers.borrow_mut().remove(claim);
        for node in woken.into_iter().flatten() {
            if let Some(address) = self.nodes.get(&node) {
                address.deliver(eni_manager::Wake);
            }
        }
    }

    /// Sends ledger changes to the actors of all nodes and vSwitches. These are the rare changes
    /// that affect which addresses are usable. They are sent before the other changes of the same
    /// batch.
    fn broadcast(&self, changes: &[RevisionedChange]) {
        if changes.is_empty() {
            return;
        }
        for vswitch in self.vswitches.values() {
            vswitch.deliver(Changed(changes.to_vec()));
        }
        for node in self.nodes.values() {
            node.deliver(eni_manager::Changed(changes.to_vec()));
            node.deliver(eni_manager::Wake);
        }
    }

    fn observe(&mut self, change: &Change, spawner: &Spawner) {
        self.term.view.borrow_mut().observe(change);
        self.housekeeping.orphans.observe(change);
        match change {
            Change::VSwitch {
                before: None,
                after: Some(row),
                ..
            } => self.start_vswitch(Arc::clone(row), spawner),
            Change::VSwitch {
                id, after: None, ..
            } => self.end_vswitch(*id),
            Change::Node {
                id, after: None, ..
            } => self.end_node(*id),
            Change::Node {
                id,
                after: Some(row),
                ..
            } if row.pool.is_some() && self.term.makes_enis.get() => {
                self.node(*id, spawner);
            }
            // Start the actor of a node whose settings have changed, because it may now have too
            // many warm (pre-allocated) addresses.
            Change::Node {
                id,
                before: Some(_),
                after: Some(_),
            } => {
                self.node(*id, spawner);
            }
            Change::NodePool { .. }
            | Change::PodNetworking { .. }
            | Change::ClaimTemplate { .. } => self.wake_all(),
            Change::Session {
                after: Some(row), ..
            } if row.expired.is_some() => self.wake_waiting_for_session(row.epoch),
            Change::Session {
                node,
                after: Some(_),
                ..
            } => self.serve_agent(*node, spawner),
            Change::Cluster { before, after } if before.is_released != after.is_released => {
                self.wake_all()
            }
            Change::Cluster { after, .. } => {
                self.term.journal.deliver(VersionRaised(after.version))
            }
            _ => {}
        }
    }

    /// Starts and wakes a node's actor when its agent has a session. The actor can then lend warm
    /// (pre-allocated) addresses to the agent, even before the first pod arrives.
    fn serve_agent(&mut self, id: NodeId, spawner: &Spawner) {
        let view = self.term.view.borrow();
        let row = view.node_by_id(id);
        let keeps_some = row.is_some_and(|row| row.warm_target > 0 || row.pool.is_some());
        drop(view);
        if keeps_some {
            self.node(id, spawner).deliver(eni_manager::Wake);
        }
    }

    fn end_vswitch(&mut self, id: VSwitchId) {
        self.term.vswitches.borrow_mut().remove(&id);
        if let Some(address) = self.vswitches.remove(&id) {
            address.deliver(ip_allocator::End(gone("vSwitch", id)));
        }
    }

    fn end_node(&mut self, id: NodeId) {
        self.term.pooled.borrow_mut().remove(&id);
        if let Some(address) = self.nodes.remove(&id) {
            address.deliver(eni_manager::End(gone("node", id)));
            for vswitch in self.vswitches.values() {
                vswitch.deliver(NodeEnded(id));
            }
        }
    }

    /// Wakes all nodes' actors, so that they retry their waiting ADDs.
    pub(crate) fn wake_all(&self) {
        for address in self.nodes.values() {
            address.deliver(eni_manager::Wake);
        }
    }
}

fn gone(what: &'static str, id: impl std::fmt::Display) -> Failure {
    let name = format!("{id} (it was removed)");
    Failure::Refused(Refusal::NotFound { what, name })
}
