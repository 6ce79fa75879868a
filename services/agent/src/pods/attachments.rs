//! The in-memory table of the node's attachments. An attachment is one interface of one sandbox,
//! and has one record in the table.
//!
//! The table starts from the list that the servers send when the session opens. Each later ADD and
//! DEL updates it. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use berth_datapath::{Attachment as Link, Owner};
use berth_proto::v1::{AllocateResponse, CollectRequest, NodeAllocation};

use super::record::{Allocation, Key, Record};
use super::sandbox::Sandbox;

/// A list of attachments whose allocations have ended. Each entry also has the generation number of
/// the allocation that ended. If the attachment has received a new allocation since, the number
/// differs, and the new allocation is left alone.
pub type Ended = Vec<(Key, u64)>;

/// The table of the node's attachments. It lets the agent handle CHECK and DEL without a server.
#[derive(Clone, Debug, Default)]
pub struct Attachments {
    records: BTreeMap<Key, Record>,
    /// The attachments that have changed since they were last written to disk.
    unsaved: BTreeSet<Key>,
    /// The attachments that changed while we were waiting for the servers' list of allocations. Our
    /// records of these attachments are newer than that list. `None` if we are not waiting for a
    /// list.
    changed: Option<BTreeSet<Key>>,
    is_synced: bool,
    is_exhaustive: bool,
    /// The sandboxes that an earlier run of the agent had recorded.
    inherited: Vec<Sandbox>,
}

impl Attachments {
    /// Creates the table from the records that an earlier run saved.
    pub fn restored(records: BTreeMap<Key, Record>, is_exhaustive: bool) -> Self {
        Self {
            inherited: records
                .values()
                .filter_map(Record::sandbox)
                .cloned()
                .collect(),
            records,
            is_exhaustive,
            ..Self::default()
        }
    }

    /// Returns true if the servers have sent this node's allocations since the agent started. Until
    /// then, the servers may know of allocations that this table lacks.
    pub fn is_synced(&self) -> bool {
        self.is_synced
    }

    /// Returns true if the servers have ever sent this node's allocations, in this run or an
    /// earlier one. Only then is the table known to be complete. The agent relies on that when it
    /// reports its pods to servers that were restored from a backup.
    pub fn is_exhaustive(&self) -> bool {
        self.is_exhaustive
    }

    /// Returns true if an earlier run of the agent recorded this sandbox. That run may have left
    /// nftables rules in the sandbox that block its address.
    pub fn is_inherited(&self, sandbox: &Sandbox) -> bool {
        self.inherited.contains(sandbox)
    }

    pub fn get(&self, key: &Key) -> Option<&Allocation> {
        self.records.get(key)?.allocation.as_ref()
    }

    /// Iterates over the attachments that currently have an allocation.
    pub fn iter(&self) -> impl Iterator<Item = (&Key, &Allocation)> {
        let records = self.records.iter();
        records.filter_map(|(key, record)| Some((key, record.allocation.as_ref()?)))
    }

    /// Records the allocation of a successful ADD.
    pub fn insert(&mut self, key: Key, allocation: Allocation) {
        self.mark_changed(&key);
        self.edit(&key, |record| record.allocate(allocation));
    }

    /// Removes the attachment's allocation. The records of its interface and its sandbox are kept,
    /// because those may still exist.
    pub fn remove(&mut self, key: &Key) {
        self.mark_changed(key);
        self.edit(key, Record::release);
    }

    /// Applies a DEL that started at `invoked_at_ms`, and returns the freed addresses. Returns
    /// `None` and changes nothing if the allocation comes from a later ADD.
    pub fn release(&mut self, key: &Key, invoked_at_ms: u64) -> Option<Vec<IpAddr>> {
        let freed = match self.get(key) {
            Some(known) if known.invoked_at_ms > invoked_at_ms => return None,
            Some(known) => known.addresses.clone(),
            None => Vec::new(),
        };
        self.remove(key);
        Some(freed)
    }

    /// Removes the listed allocations, except for attachments that have received a new allocation
    /// since.
    pub fn end(&mut self, ended: &Ended) {
        for (key, generation) in ended {
            if self
                .get(key)
                .is_some_and(|allocation| allocation.generation == *generation)
            {
                self.remove(key);
            }
        }
    }

    /// Returns the stored response if the agent served this attachment's ADD without the servers.
    /// Returns `None` once that ADD has been reported to them.
    pub fn offline_response(&self, key: &Key) -> Option<AllocateResponse> {
        self.get(key)?.offline_response.clone()
    }

    /// Records that the servers have now been told of an ADD that the agent served without them.
    /// `generation` is the number that the servers gave the allocation, or `None` if they refused
    /// it.
    pub fn delivered(&mut self, key: &Key, invoked_at_ms: u64, generation: Option<u64>) {
        self.edit(key, |record| {
            let allocation = record.allocation.as_mut();
            if let Some(allocation) = allocation {
                allocation.generation = generation.unwrap_or(allocation.generation);
                // Keep the response if it belongs to a later ADD for the same attachment, which may
                // still be queued.
                allocation
                    .offline_response
                    .take_if(|_| allocation.invoked_at_ms <= invoked_at_ms);
            }
        });
    }

    /// Returns the attachments that a DEL with this key applies to.
    ///
    /// If no key matches exactly, the network may have been renamed since the ADD. We then match by
    /// container and interface only, as the servers do.
    pub fn matching(&self, key: &Key) -> Vec<Key> {
        let keys: Vec<Key> = self
            .iter()
            .map(|(known, _)| known)
            .filter(|known| key.may_refer_to(known))
            .cloned()
            .collect();
        if keys.is_empty() || keys.contains(key) {
            vec![key.clone()]
        } else {
            keys
        }
    }

    /// Returns the allocations that a CNI GC releases. An allocation is released if all of these
    /// hold:
    /// - it is in the GC's network,
    /// - the GC does not list it as valid,
    /// - its ADD did not start after the GC.
    pub fn stale(&self, collect: &CollectRequest) -> Ended {
        let valid: BTreeSet<(&str, &str)> = collect
            .valid
            .iter()
            .map(|valid| (valid.container_id.as_str(), valid.interface.as_str()))
            .collect();
        let is_stale = |key: &Key| {
            key.cluster == collect.cluster
                && key.network == collect.network
                && !valid.contains(&(key.container_id.as_str(), key.interface.as_str()))
        };
        self.select_generations(|key, allocation| {
            is_stale(key) && allocation.invoked_at_ms <= collect.invoked_at_ms
        })
    }

    pub fn with_generations(&self, generations: &[u64]) -> Ended {
        self.select_generations(|_, allocation| generations.contains(&allocation.generation))
    }

    /// Returns the generation numbers of the allocations whose static address is blocked when the
    /// node's lease expires.
    pub fn fenced_generations(&self) -> Vec<u64> {
        let fenced = self.iter().filter(|(_, allocation)| allocation.is_fenced());
        fenced
            .map(|(_, allocation)| allocation.generation)
            .collect()
    }

    /// Finds older allocations of these addresses on this node, which the allocation numbered
    /// `generation` has replaced. The servers must already have ended them. Only static addresses
    /// can have such allocations, because they can move to a new pod without a DEL.
    pub fn superseded_by(&self, addresses: &[IpAddr], generation: u64) -> Ended {
        self.select_generations(|_, allocation| {
            allocation.generation < generation && allocation.has_one_of(addresses)
        })
    }

    /// Returns true if this node has an allocation of any of these addresses that is newer than
    /// `generation`.
    pub fn is_superseded(&self, addresses: &[IpAddr], generation: u64) -> bool {
        self.iter().any(|(_, allocation)| {
            allocation.generation > generation && allocation.has_one_of(addresses)
        })
    }

    pub fn has_address(&self, address: IpAddr) -> bool {
        self.iter()
            .any(|(_, allocation)| allocation.addresses.contains(&address))
    }

    pub fn statics(&self) -> Vec<(Key, Allocation)> {
        self.select_allocations(|allocation| !allocation.claim.is_empty())
    }

    /// Returns copies of the allocations whose network namespace is known.
    pub fn with_sandbox(&self) -> Vec<(Key, Allocation)> {
        self.select_allocations(|allocation| allocation.sandbox.is_some())
    }

    /// Starts tracking which attachments change. Call this before requesting the servers' list of
    /// allocations, so that the list does not overwrite changes that are newer than it.
    pub fn expect_list(&mut self) {
        self.changed = Some(BTreeSet::new());
    }

    /// Replaces the allocations with the servers' list, except where the agent's own record is
    /// newer. Our record is newer in two cases:
    /// - The attachment has changed since the list was requested.
    /// - A request for the attachment is still queued for the servers. `is_pending` checks that,
    ///   given the attachment's key and the start time of its ADD.
    pub fn apply_list(&mut self, list: &[NodeAllocation], is_pending: impl Fn(&Key, u64) -> bool) {
        let changed = self.changed.take().unwrap_or_default();
        let is_newer = |key: &Key, at_ms| changed.contains(key) || is_pending(key, at_ms);
        let mut unlisted: BTreeSet<Key> = self
            .iter()
            .filter(|(key, allocation)| !is_newer(key, allocation.invoked_at_ms))
            .map(|(key, _)| key.clone())
            .collect();
        for listed in list {
            let key = listed.attachment.as_ref().map(Key::from);
            if let Some(key) = key.filter(|key| !is_newer(key, listed.invoked_at_ms)) {
                unlisted.remove(&key);
                self.take_listed(&key, Allocation::from(listed));
            }
        }
        for key in &unlisted {
            self.edit(key, Record::release);
        }
        self.is_synced = true;
        self.is_exhaustive = true;
    }

    /// Stores an allocation from the servers' list. Details that the list lacks, such as the
    /// network namespace, are kept from the existing record.
    fn take_listed(&mut self, key: &Key, mut listed: Allocation) {
        if let Some(known) = self.get(key) {
            listed.sandbox.clone_from(&known.sandbox);
            listed.eni.clone_from(&known.eni);
            listed.handover = known.handover;
            listed.was_set_up = known.was_set_up;
            listed.invoked_at_ms = listed.invoked_at_ms.max(known.invoked_at_ms);
        } else {
            let former = self.records.get(key).and_then(Record::sandbox);
            listed.sandbox = former.filter(|sandbox| self.is_inherited(sandbox)).cloned();
        }
        self.edit(key, |record| record.allocate(listed));
    }

    /// Sets the network namespace of an allocation whose record had lost it.
    pub fn set_sandbox(&mut self, key: &Key, sandbox: Sandbox) {
        self.edit(key, |record| {
            if let Some(allocation) = &mut record.allocation {
                allocation.sandbox.get_or_insert(sandbox);
            }
        });
    }

    /// Records that a scan has found this allocation's addresses configured in its sandbox.
    pub fn note_set_up(&mut self, key: &Key, generation: u64) {
        self.edit(key, |record| {
            if let Some(allocation) = &mut record.allocation {
                allocation.was_set_up |= allocation.generation == generation;
            }
        });
    }

    /// Iterates over the records of the pod interfaces that Berth created.
    pub fn links(&self) -> impl Iterator<Item = &Link> {
        self.records
            .values()
            .filter_map(|record| record.link.as_ref())
    }

    /// Sets or removes the interface record of an attachment, and returns the previous record.
    pub fn set_link(&mut self, owner: &Owner, link: Option<Link>) -> Option<Link> {
        let mut records = self.records.iter();
        let holder = records
            .find(|(key, record)| key.is_of(owner) && record.link.is_some())
            .map(|(key, _)| key.clone());
        let before = holder.and_then(|key| self.edit(&key, |record| record.link.take()));
        if let Some(link) = link {
            let key = Key::of_link(&link, self.records.keys());
            self.edit(&key, |record| record.link = Some(link));
        }
        before
    }

    /// Drops the records of sandboxes that have no allocation and no longer exist.
    pub fn prune(&mut self, exists: impl Fn(&Sandbox) -> bool) {
        if self.is_synced {
            self.inherited.retain(&exists);
        }
        // Keep the sandboxes that an earlier run recorded until the servers' list of allocations
        // has arrived. That list may contain an allocation for one of them.
        let inherited = &self.inherited;
        self.records.retain(|_, record| {
            record
                .former_sandbox
                .take_if(|sandbox| !inherited.contains(sandbox) && !exists(sandbox));
            !record.is_empty()
        });
    }

    pub fn records(&self) -> &BTreeMap<Key, Record> {
        &self.records
    }

    pub fn has_unsaved(&self) -> bool {
        !self.unsaved.is_empty()
    }

    /// Returns the keys of the records that must be written to disk, and marks them as saved.
    pub fn take_unsaved(&mut self) -> BTreeSet<Key> {
        std::mem::take(&mut self.unsaved)
    }

    fn edit<T>(&mut self, key: &Key, change: impl FnOnce(&mut Record) -> T) -> T {
        let before = self.records.remove(key).unwrap_or_default();
        let mut record = before.clone();
        let outcome = change(&mut record);
        if record != before {
            self.unsaved.insert(key.clone());
        }
        if !record.is_empty() {
            self.records.insert(key.clone(), record);
        }
        outcome
    }

    fn mark_changed(&mut self, key: &Key) {
        if let Some(changed) = &mut self.changed {
            changed.insert(key.clone());
        }
    }

    pub fn select_generations(&self, is_selected: impl Fn(&Key, &Allocation) -> bool) -> Ended {
        let selected = self
            .iter()
            .filter(|(key, allocation)| is_selected(key, allocation));
        selected
            .map(|(key, allocation)| (key.clone(), allocation.generation))
            .collect()
    }

    fn select_allocations(
        &self,
        is_selected: impl Fn(&Allocation) -> bool,
    ) -> Vec<(Key, Allocation)> {
        let selected = self
            .iter()
            .filter(|(_, allocation)| is_selected(allocation));
        selected
            .map(|(key, allocation)| (key.clone(), allocation.clone()))
            .collect()
    }
}

#[cfg(test)]
mod tests;
