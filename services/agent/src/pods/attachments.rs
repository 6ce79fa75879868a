//! The node's attachments, one record each: the servers' list when the session opened, and the ADDs and DELs since. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use berth_datapath::{Attachment as Link, Owner};
use berth_proto::v1::{AllocateResponse, CollectRequest, NodeAllocation};

use super::record::{Allocation, Key, Record};
use super::sandbox::Sandbox;

/// Attachments that are over, each with the generation of the bind that is meant.
pub type Ended = Vec<(Key, u64)>;

/// Lets CHECK and DEL be answered without a server.
#[derive(Clone, Debug, Default)]
pub struct Attachments {
    records: BTreeMap<Key, Record>,
    /// Changed since the store last wrote them.
    unsaved: BTreeSet<Key>,
    /// Changed while a list is under way, and so newer than that list. None = no list is under way.
    changed: Option<BTreeSet<Key>>,
    is_synced: bool,
    is_exhaustive: bool,
    /// The sandboxes that an earlier run of the agent knew.
    inherited: Vec<Sandbox>,
}

impl Attachments {
    /// With the records of an earlier run.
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

    /// Whether the servers' list has come in this run. Until then the ledger may have allocations that are not here.
    pub fn is_synced(&self) -> bool {
        self.is_synced
    }

    /// Whether a list has ever come. Only then can the agent tell a restored cluster that nothing else lives here.
    pub fn is_exhaustive(&self) -> bool {
        self.is_exhaustive
    }

    /// Whether an earlier run knew this sandbox, and so may have left a closed fence in it.
    pub fn is_inherited(&self, sandbox: &Sandbox) -> bool {
        self.inherited.contains(sandbox)
    }

    pub fn get(&self, key: &Key) -> Option<&Allocation> {
        self.records.get(key)?.allocation.as_ref()
    }

    /// The attachments that have addresses.
    pub fn iter(&self) -> impl Iterator<Item = (&Key, &Allocation)> {
        let records = self.records.iter();
        records.filter_map(|(key, record)| Some((key, record.allocation.as_ref()?)))
    }

    /// An ADD was answered.
    pub fn insert(&mut self, key: Key, allocation: Allocation) {
        self.mark_changed(&key);
        self.edit(&key, |record| record.allocate(allocation));
    }

    /// The attachment has no addresses any more. Its link and its sandbox may still exist.
    pub fn remove(&mut self, key: &Key) {
        self.mark_changed(key);
        self.edit(key, Record::release);
    }

    /// Applies a DEL that was invoked then, and returns the addresses that it freed. None if a later ADD stands.
    pub fn release(&mut self, key: &Key, invoked_at_ms: u64) -> Option<Vec<IpAddr>> {
        let freed = match self.get(key) {
            Some(known) if known.invoked_at_ms > invoked_at_ms => return None,
            Some(known) => known.addresses.clone(),
            None => Vec::new(),
        };
        self.remove(key);
        Some(freed)
    }

    /// Removes these, unless they were bound again meanwhile.
    pub fn end(&mut self, ended: &Ended) {
        for (key, generation) in ended {
            if self
                .get(key)
                .is_some_and(|one| one.generation == *generation)
            {
                self.remove(key);
            }
        }
    }

    /// The answer to an ADD that the agent served by itself, until the servers have heard of it.
    pub fn offline_response(&self, key: &Key) -> Option<AllocateResponse> {
        self.get(key)?.offline_response.clone()
    }

    /// The servers have heard of such an ADD, and have bound it with this generation. None = they refused it.
    pub fn delivered(&mut self, key: &Key, invoked_at_ms: u64, generation: Option<u64>) {
        self.edit(key, |record| {
            let allocation = record.allocation.as_mut();
            if let Some(allocation) = allocation {
                allocation.generation = generation.unwrap_or(allocation.generation);
                // A later ADD of the same attachment may still be in the outbox.
                allocation
                    .offline_response
                    .take_if(|_| allocation.invoked_at_ms <= invoked_at_ms);
            }
        });
    }

    /// What a DEL means: the attachment with this key, or else those of its sandbox, because the network may have been renamed
    /// since the ADD. The servers match in the same way.
    pub fn matching(&self, key: &Key) -> Vec<Key> {
        let keys = self.iter().map(|(known, _)| known);
        let keys: Vec<Key> = keys.filter(|known| key.may_be(known)).cloned().collect();
        match keys.is_empty() || keys.contains(key) {
            true => vec![key.clone()],
            false => keys,
        }
    }

    /// What a GC ends: everything in its network that it does not list, and that was not invoked after it.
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
        self.binds(|key, one| is_stale(key) && one.invoked_at_ms <= collect.invoked_at_ms)
    }

    pub fn with_generations(&self, generations: &[u64]) -> Ended {
        self.binds(|_, one| generations.contains(&one.generation))
    }

    /// The binds whose fences the agent keeps open.
    pub fn fenced_generations(&self) -> Vec<u64> {
        let fenced = self.iter().filter(|(_, one)| one.is_fenced());
        fenced.map(|(_, one)| one.generation).collect()
    }

    /// Older binds of these addresses, which the servers have ended. Only static addresses pass on without a DEL.
    pub fn superseded_by(&self, addresses: &[IpAddr], generation: u64) -> Ended {
        self.binds(|_, one| one.generation < generation && one.has_one_of(addresses))
    }

    /// Whether one of these addresses has a newer bind.
    pub fn is_superseded(&self, addresses: &[IpAddr], generation: u64) -> bool {
        self.iter()
            .any(|(_, one)| one.generation > generation && one.has_one_of(addresses))
    }

    pub fn has_address(&self, address: IpAddr) -> bool {
        self.iter().any(|(_, one)| one.addresses.contains(&address))
    }

    pub fn statics(&self) -> Vec<(Key, Allocation)> {
        self.copies(|one| !one.claim.is_empty())
    }

    /// Those whose network namespace is known.
    pub fn with_sandbox(&self) -> Vec<(Key, Allocation)> {
        self.copies(|one| one.sandbox.is_some())
    }

    /// Call this before the servers are asked for their list.
    pub fn expect_list(&mut self) {
        self.changed = Some(BTreeSet::new());
    }

    /// Replaces the allocations by the servers' list, except where the agent knows better: what changed since it asked, and
    /// what `is_pending` in the outbox for an ADD that was invoked at the given time.
    pub fn apply_list(&mut self, list: &[NodeAllocation], is_pending: impl Fn(&Key, u64) -> bool) {
        let changed = self.changed.take().unwrap_or_default();
        let is_newer = |key: &Key, at_ms| changed.contains(key) || is_pending(key, at_ms);
        let mut unlisted: BTreeSet<Key> = self
            .iter()
            .filter(|(key, one)| !is_newer(key, one.invoked_at_ms))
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
        (self.is_synced, self.is_exhaustive) = (true, true);
    }

    /// The servers do not know where a sandbox is, so that is kept.
    fn take_listed(&mut self, key: &Key, mut listed: Allocation) {
        if let Some(known) = self.get(key) {
            listed.sandbox.clone_from(&known.sandbox);
            listed.eni.clone_from(&known.eni);
            listed.handover = known.handover;
            listed.was_set_up = known.was_set_up;
            listed.invoked_at_ms = listed.invoked_at_ms.max(known.invoked_at_ms);
        } else {
            let former = self.records.get(key).and_then(Record::sandbox);
            listed.sandbox = former.filter(|one| self.is_inherited(one)).cloned();
        }
        self.edit(key, |record| record.allocate(listed));
    }

    /// The sandbox of an allocation whose record was lost has been found.
    pub fn place(&mut self, key: &Key, sandbox: Sandbox) {
        self.edit(key, |record| {
            if let Some(allocation) = &mut record.allocation {
                allocation.sandbox.get_or_insert(sandbox);
            }
        });
    }

    /// A scan has found the addresses of this bind in its sandbox.
    pub fn note_set_up(&mut self, key: &Key, generation: u64) {
        self.edit(key, |record| {
            if let Some(allocation) = &mut record.allocation {
                allocation.was_set_up |= allocation.generation == generation;
            }
        });
    }

    /// The data path's records.
    pub fn links(&self) -> impl Iterator<Item = &Link> {
        self.records.values().filter_map(|one| one.link.as_ref())
    }

    /// Replaces or removes the owner's link, and returns the one before.
    pub fn set_link(&mut self, owner: &Owner, link: Option<Link>) -> Option<Link> {
        let mut records = self.records.iter();
        let holder = records.find(|(key, record)| key.is_of(owner) && record.link.is_some());
        let holder = holder.map(|(key, _)| key.clone());
        let before = holder.and_then(|key| self.edit(&key, |record| record.link.take()));
        if let Some(link) = link {
            let key = Key::of_link(&link, self.records.keys());
            self.edit(&key, |record| record.link = Some(link));
        }
        before
    }

    /// Forgets the sandboxes of ended attachments that no longer exist.
    pub fn prune(&mut self, exists: impl Fn(&Sandbox) -> bool) {
        if self.is_synced {
            self.inherited.retain(&exists);
        }
        // Until the list has come, it may name an attachment of which only the sandbox is known.
        let inherited = &self.inherited;
        self.records.retain(|_, record| {
            record
                .former_sandbox
                .take_if(|one| !inherited.contains(one) && !exists(one));
            !record.is_empty()
        });
    }

    pub fn records(&self) -> &BTreeMap<Key, Record> {
        &self.records
    }

    pub fn has_unsaved(&self) -> bool {
        !self.unsaved.is_empty()
    }

    /// The keys whose records the store has to write.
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

    pub fn binds(&self, is_meant: impl Fn(&Key, &Allocation) -> bool) -> Ended {
        let meant = self.iter().filter(|(key, one)| is_meant(key, one));
        meant
            .map(|(key, one)| (key.clone(), one.generation))
            .collect()
    }

    fn copies(&self, is_meant: impl Fn(&Allocation) -> bool) -> Vec<(Key, Allocation)> {
        let meant = self.iter().filter(|(_, one)| is_meant(one));
        meant.map(|(key, one)| (key.clone(), one.clone())).collect()
    }
}

#[cfg(test)]
mod tests;
