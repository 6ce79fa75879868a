//! Stores the nodes, with indexes by ID, name and identity. It also tracks the allocations and
//! addresses on each node.

use super::slab::Slab;
use super::sorted::Sorted;
use crate::address::{Family, address, number};
use crate::id::{Generation, NodeId, NodeIdentity, NodeName, NodePoolId};
use crate::row::{NO_NODE, Node, Phase};
use foldhash::fast::FixedState;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

/// The chunk size for a node's lists of allocations and addresses. A node rarely has more than 256
/// pods, so a few chunks are enough.
const CHUNK_ALLOCATIONS: usize = 64;

/// The number of allocations and addresses on a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeUsage {
    /// The number of pod interfaces that have addresses.
    pub allocations: u32,
    /// The address counts for IPv4 and IPv6, in that order.
    pub families: [NodeAddressCounts; 2],
}

impl std::fmt::Display for NodeUsage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} allocations", self.allocations)?;
        for (family, counts) in ["IPv4", "IPv6"].iter().zip(&self.families) {
            write!(
                f,
                ", {family} ({} bound, {} idle, {} cooling, {} in transit, {} held)",
                counts.bound, counts.idle, counts.cooling, counts.in_transit, counts.held
            )?;
        }
        Ok(())
    }
}

/// The number of addresses of one IP family on a node, by state. All of them count against the
/// capacity of its ENIs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeAddressCounts {
    /// The addresses that are assigned to the node's pods.
    pub bound: u32,
    /// The addresses that are pre-allocated to the node.
    pub idle: u32,
    /// The recently released addresses that are still on the node's ENIs. On a routed network, a
    /// released address belongs to no node.
    pub cooling: u32,
    /// The addresses that a cloud job is adding or removing.
    pub in_transit: u32,
    /// The static addresses on the node's ENIs that no pod currently uses.
    pub held: u32,
}

#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub(crate) row: Arc<Node>,
    pub(crate) usage: NodeUsage,
    /// Maps the generation of each allocation on the node to its storage slot.
    pub(crate) allocations: Sorted<Generation, u32, CHUNK_ALLOCATIONS>,
    /// The addresses on the node that are not assigned to a pod, such as pre-allocated or recently
    /// released ones.
    pub(crate) unbound: Sorted<u128, (), CHUNK_ALLOCATIONS>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Nodes {
    rows: Slab<Arc<Entry>>,
    by_id: Sorted<NodeId, u32>,
    /// The same mapping as `by_id`, as a hash map. It speeds up ADDs, each of which looks up its
    /// node eight times. Never iterate over it, because it has no defined order.
    slots: Arc<HashMap<NodeId, u32, FixedState>>,
    by_name: Arc<BTreeMap<NodeName, NodeId>>,
    /// Maps lower-case names to the nodes whose stored names contain capital letters. Only older
    /// releases registered such names.
    by_lowercase_name: Arc<BTreeMap<NodeName, NodeId>>,
    by_identity: Arc<BTreeMap<NodeIdentity, NodeId>>,
    by_pool: Sorted<(NodePoolId, NodeId), ()>,
    /// Indexes the nodes by their host addresses. Each key is (address as an integer, node).
    by_address: Sorted<(u128, NodeId), ()>,
    /// The addresses on detached ENIs, which belong to no node.
    on_detached_enis: Sorted<u128, (), CHUNK_ALLOCATIONS>,
}

// === impl NodeUsage ===

impl NodeUsage {
    pub fn family(&self, family: Family) -> &NodeAddressCounts {
        &self.families[family as usize]
    }
}

// === impl Standing ===

impl NodeAddressCounts {
    /// Returns the number of addresses that count against the node's capacity.
    pub fn total(&self) -> u32 {
        self.bound + self.idle + self.cooling + self.in_transit + self.held
    }

    fn counter_mut(&mut self, phase: Phase) -> Option<&mut u32> {
        match phase {
            Phase::Bound => Some(&mut self.bound),
            Phase::Idle => Some(&mut self.idle),
            Phase::Cooling => Some(&mut self.cooling),
            Phase::Reserved | Phase::Releasing => Some(&mut self.in_transit),
            Phase::Held => Some(&mut self.held),
            _ => None,
        }
    }
}

// === impl Nodes ===

impl Nodes {
    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }

    pub(crate) fn get(&self, id: NodeId) -> Option<&Entry> {
        self.rows.get(*self.slots.get(&id)?).map(|entry| &**entry)
    }

    /// Returns the node with exactly this name, or else a node that was registered with the same
    /// name in different letter case.
    pub(crate) fn named(&self, name: &NodeName) -> Option<NodeId> {
        let named = self.by_name.get(name);
        named.or_else(|| self.by_lowercase_name.get(name)).copied()
    }

    pub(crate) fn identified(&self, identity: &NodeIdentity) -> Option<NodeId> {
        self.by_identity.get(identity).copied()
    }

    /// Iterates over the nodes whose ID is at least `id`, in order of registration.
    pub(crate) fn from(&self, id: NodeId) -> impl Iterator<Item = &Entry> {
        let slots = self.by_id.from(id);
        slots.filter_map(|(_, slot)| self.rows.get(*slot).map(|entry| &**entry))
    }

    /// Returns the nodes of a pool, in order of registration.
    pub(super) fn of_pool(&self, pool: NodePoolId) -> impl Iterator<Item = NodeId> {
        let entries = self.by_pool.from((pool, NodeId(0)));
        entries.map_while(move |((other, node), ())| (other == pool).then_some(node))
    }

    /// Returns the nodes that have a host address between `first` and `last`, inclusive. A node is
    /// returned once for each such address.
    pub(super) fn in_span(&self, first: u128, last: u128) -> impl Iterator<Item = NodeId> {
        let entries = self.by_address.from((first, NodeId(0)));
        entries.map_while(move |((number, node), ())| (number <= last).then_some(node))
    }

    fn entry_mut(&mut self, id: NodeId) -> Option<&mut Entry> {
        self.rows.get_mut(*self.slots.get(&id)?).map(Arc::make_mut)
    }

    /// Adds, updates or removes a node.
    pub(crate) fn set(&mut self, id: NodeId, after: Option<Arc<Node>>) {
        if let Some(before) = self.get(id).map(|entry| entry.row.clone()) {
            Arc::make_mut(&mut self.by_name).remove(&before.name);
            Arc::make_mut(&mut self.by_identity).remove(&before.identity);
            for own in before
                .endpoint
                .iter()
                .flat_map(|endpoint| &endpoint.addresses)
            {
                self.by_address.remove(&(number(*own), id));
            }
            if let Some(pool) = before.pool {
                self.by_pool.remove(&(pool, id));
            }
            if self.by_lowercase_name.get(&before.name.to_lowercase()) == Some(&id) {
                Arc::make_mut(&mut self.by_lowercase_name).remove(&before.name.to_lowercase());
            }
        }
        let Some(row) = after else {
            if let Some(slot) = self.by_id.remove(&id) {
                Arc::make_mut(&mut self.slots).remove(&id);
                self.rows.remove(slot);
            }
            return;
        };
        Arc::make_mut(&mut self.by_name).insert(row.name.clone(), id);
        if row.name.to_lowercase() != row.name {
            Arc::make_mut(&mut self.by_lowercase_name).insert(row.name.to_lowercase(), id);
        }
        Arc::make_mut(&mut self.by_identity).insert(row.identity.clone(), id);
        for own in row.endpoint.iter().flat_map(|endpoint| &endpoint.addresses) {
            self.by_address.insert((number(*own), id), ());
        }
        if let Some(pool) = row.pool {
            self.by_pool.insert((pool, id), ());
        }
        match self.entry_mut(id) {
            Some(entry) => entry.row = row,
            None => {
                let entry = Entry {
                    row,
                    usage: NodeUsage::default(),
                    allocations: Sorted::default(),
                    unbound: Sorted::default(),
                };
                let slot = self.rows.insert(Arc::new(entry));
                self.by_id.insert(id, slot);
                Arc::make_mut(&mut self.slots).insert(id, slot);
            }
        }
    }

    pub(crate) fn add_allocation(&mut self, id: NodeId, generation: Generation, slot: u32) {
        if let Some(entry) = self.entry_mut(id) {
            entry.usage.allocations += 1;
            entry.allocations.insert(generation, slot);
        }
    }

    pub(crate) fn remove_allocation(&mut self, id: NodeId, generation: Generation) {
        if let Some(entry) = self.entry_mut(id) {
            entry.usage.allocations = entry.usage.allocations.saturating_sub(1);
            entry.allocations.remove(&generation);
        }
    }

    /// Iterates in order over the addresses on the node that are not assigned to a pod.
    pub(crate) fn unbound_addresses(&self, id: NodeId) -> impl Iterator<Item = u128> {
        let here = self
            .get(id)
            .into_iter()
            .flat_map(|entry| entry.unbound.iter());
        let kept = (id == NO_NODE).then(|| self.on_detached_enis.iter());
        here.chain(kept.into_iter().flatten())
            .map(|(number, ())| number)
    }

    /// Records that an address in this state is now on the node.
    pub(crate) fn add_address(&mut self, id: NodeId, number: u128, phase: Phase) {
        if id == NO_NODE {
            self.on_detached_enis.insert(number, ());
        }
        let Some(entry) = self.entry_mut(id) else {
            return;
        };
        if let Some(count) = entry.counter_mut(number, phase) {
            *count += 1;
        }
        if phase != Phase::Bound {
            entry.unbound.insert(number, ());
        }
    }

    /// Records that an address in this state is no longer on the node.
    pub(crate) fn remove_address(&mut self, id: NodeId, number: u128, phase: Phase) {
        if id == NO_NODE {
            self.on_detached_enis.remove(&number);
        }
        let Some(entry) = self.entry_mut(id) else {
            return;
        };
        if let Some(count) = entry.counter_mut(number, phase) {
            *count = count.saturating_sub(1);
        }
        if phase != Phase::Bound {
            entry.unbound.remove(&number);
        }
    }

    #[cfg(test)]
    pub(crate) fn usage_mut(&mut self, id: NodeId) -> Option<&mut NodeUsage> {
        self.entry_mut(id).map(|entry| &mut entry.usage)
    }
}

// === impl Entry ===

impl Entry {
    fn counter_mut(&mut self, number: u128, phase: Phase) -> Option<&mut u32> {
        self.usage.families[Family::of(address(number)) as usize].counter_mut(phase)
    }
}
