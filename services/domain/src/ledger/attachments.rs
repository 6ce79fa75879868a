//! Stores what the ledger knows about each pod interface: its allocation, a record of its last DEL
//! (a tombstone), or both. Allocations can also be looked up by container ID, pod name, pod UID
//! and namespace.

use super::addresses::CHUNK_DUE;
use super::index::{Index, hash, hash_ignoring_case};
use super::prefixes::Prefixes;
use super::slab::Slab;
use super::sorted::Sorted;
use crate::address::number;
use crate::id::{AttachmentKey, ClusterName, ContainerId, Namespace, PodName, PodUid};
use crate::row::{Allocation, Tombstone};
use std::sync::Arc;

/// The allocation and tombstone of one pod interface. Each variant holds only a pointer, so that
/// copying many of them is fast.
#[derive(Clone, Debug)]
pub(crate) enum Attachment {
    Live(Arc<Allocation>),
    Gone(Arc<Tombstone>),
    /// The interface got a new allocation after a DEL, so it has both.
    Again(Arc<(Arc<Allocation>, Tombstone)>),
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Attachments {
    rows: Slab<Attachment>,
    /// Indexes all rows by container ID. A lookup by container ID and interface uses this index
    /// too. That is fast enough, because a container has only a few interfaces.
    pub(super) by_container: Index,
    pub(super) by_pod: Index,
    pub(super) by_uid: Index,
    by_prefix: Prefixes,
    by_namespace: Sorted<NamespaceEntry, ()>,
    /// The tombstones in order of expiry, as (expiry time, hash of the key, slot).
    tombstones: Sorted<(u64, u64, u32), (), CHUNK_DUE>,
    live: usize,
}

/// An allocation's entry in the index by namespace. The entries of one namespace are adjacent, and
/// are ordered by address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct NamespaceEntry {
    namespace_hash: u32,
    /// The allocation's first address as a number, upper half first. A `u128` would make the entry
    /// 32 bytes long instead of 24, because of its alignment.
    address: [u64; 2],
    slot: u32,
}

impl NamespaceEntry {
    fn new(namespace: &[u8], address: u128, slot: u32) -> Self {
        Self {
            namespace_hash: hash_ignoring_case(&[namespace]) as u32,
            address: [(address >> 64) as u64, address as u64],
            slot,
        }
    }

    fn of(allocation: &Allocation, slot: u32) -> Self {
        let address = allocation
            .addresses
            .first()
            .map_or(0, |first| number(*first));
        Self::new(allocation.pod.namespace.as_bytes(), address, slot)
    }
}

fn key_hash(key: &AttachmentKey) -> u64 {
    hash(&[
        key.cluster.as_bytes(),
        key.network.as_bytes(),
        key.container.as_bytes(),
        key.interface.as_bytes(),
    ])
}

pub(super) fn container_hash(container: &ContainerId) -> u64 {
    hash(&[container.as_bytes()])
}

/// Hashes a pod's namespace and name. The hash ignores the pod's cluster and the letter case, so
/// that a user can search without knowing either.
pub(super) fn pod_hash(namespace: &[u8], pod: &[u8]) -> u64 {
    hash_ignoring_case(&[namespace, pod])
}

pub(super) fn uid_hash(cluster: &ClusterName, uid: &PodUid) -> u64 {
    hash(&[cluster.as_bytes(), uid.as_bytes()])
}

// === impl Ledger ===

impl super::Ledger {
    /// Iterates over all allocations in storage order, which is the fastest way to count them. The
    /// order differs between replicas.
    pub fn allocations_unordered(&self) -> impl Iterator<Item = &Arc<Allocation>> {
        self.attachments
            .iter()
            .filter_map(|(_, row)| row.allocation())
    }

    /// Returns the allocations with this container ID on any node, in arbitrary order.
    pub fn container_allocations(
        &self,
        container: &ContainerId,
    ) -> impl Iterator<Item = &Arc<Allocation>> {
        let slots = self
            .attachments
            .by_container
            .slots(container_hash(container));
        let rows = self.attachments.allocations(slots);
        rows.filter(move |row| row.key.container == *container)
    }

    /// Returns the allocations of all pods with this namespace and name, in arbitrary order. The
    /// search covers all clusters and is case-insensitive.
    pub fn search_pod_allocations(
        &self,
        namespace: &str,
        pod: &str,
    ) -> impl Iterator<Item = &Arc<Allocation>> {
        let slots = self
            .attachments
            .by_pod
            .slots(pod_hash(namespace.as_bytes(), pod.as_bytes()));
        self.attachments.allocations(slots).filter(move |row| {
            row.pod.namespace.as_str().eq_ignore_ascii_case(namespace)
                && row.pod.name.as_str().eq_ignore_ascii_case(pod)
        })
    }

    /// Returns candidates for a search by name prefix, ignoring letter case. The result includes
    /// every allocation whose pod name or workload name begins with `prefix`. It may also include
    /// other allocations and duplicates, so the caller must compare the names.
    pub fn search_allocations_by_prefix(
        &self,
        prefix: &str,
    ) -> impl Iterator<Item = &Arc<Allocation>> {
        self.attachments
            .allocations(self.attachments.by_prefix.slots(prefix))
    }

    /// Returns the allocations in this namespace, ordered by their first address. The search covers
    /// all clusters and is case-insensitive. The list starts at the address `from`, which is given
    /// as an integer.
    pub fn search_namespace_allocations(
        &self,
        namespace: &str,
        from: u128,
    ) -> impl Iterator<Item = &Arc<Allocation>> {
        let first = NamespaceEntry::new(namespace.as_bytes(), from, 0);
        let entries = self.attachments.by_namespace.from(first);
        let slots = entries
            .take_while(move |(entry, ())| entry.namespace_hash == first.namespace_hash)
            .map(|(entry, ())| entry.slot);
        let rows = self.attachments.allocations(slots);
        rows.filter(move |row| row.pod.namespace.as_str().eq_ignore_ascii_case(namespace))
    }
}

// === impl Attachment ===

impl Attachment {
    fn of(allocation: Option<Arc<Allocation>>, tombstone: Option<Tombstone>) -> Option<Self> {
        match (allocation, tombstone) {
            (Some(allocation), None) => Some(Self::Live(allocation)),
            (None, Some(tombstone)) => Some(Self::Gone(Arc::new(tombstone))),
            (Some(allocation), Some(tombstone)) => {
                Some(Self::Again(Arc::new((allocation, tombstone))))
            }
            (None, None) => None,
        }
    }

    pub(crate) fn key(&self) -> &Arc<AttachmentKey> {
        match self {
            Self::Live(allocation) => &allocation.key,
            Self::Gone(tombstone) => &tombstone.key,
            Self::Again(again) => &again.0.key,
        }
    }

    pub(crate) fn allocation(&self) -> Option<&Arc<Allocation>> {
        match self {
            Self::Live(allocation) => Some(allocation),
            Self::Gone(_) => None,
            Self::Again(again) => Some(&again.0),
        }
    }

    pub(crate) fn tombstone(&self) -> Option<&Tombstone> {
        match self {
            Self::Live(_) => None,
            Self::Gone(tombstone) => Some(tombstone),
            Self::Again(again) => Some(&again.1),
        }
    }
}

// === impl Attachments ===

impl Attachments {
    /// Turns bulk loading on or off for the indexes by pod name and pod UID. It is used while a
    /// snapshot loads. Rows are looked up only by key at that time, so these two indexes can be
    /// built in batches.
    pub(super) fn set_bulk_load(&mut self, is_on: bool) {
        self.by_pod.set_bulk_load(is_on);
        self.by_uid.set_bulk_load(is_on);
    }

    pub(crate) fn live(&self) -> usize {
        self.live
    }

    pub(crate) fn tombstones_len(&self) -> usize {
        self.tombstones.len()
    }

    pub(crate) fn slot(&self, key: &AttachmentKey) -> Option<u32> {
        self.slot_hashed(key, container_hash(&key.container))
    }

    fn slot_hashed(&self, key: &AttachmentKey, hash: u64) -> Option<u32> {
        self.by_container
            .slots(hash)
            .find(|slot| self.rows.get(*slot).is_some_and(|row| **row.key() == *key))
    }

    pub(crate) fn at(&self, slot: u32) -> Option<&Attachment> {
        self.rows.get(slot)
    }

    pub(crate) fn get(&self, key: &AttachmentKey) -> Option<&Attachment> {
        self.rows.get(self.slot(key)?)
    }

    /// Iterates over all entries with their slots, in arbitrary order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (u32, &Attachment)> {
        self.rows.iter()
    }

    /// Stores or removes an interface's allocation. Returns the interface's slot and its previous
    /// allocation.
    pub(crate) fn set_allocation(
        &mut self,
        key: &Arc<AttachmentKey>,
        after: Option<Arc<Allocation>>,
    ) -> (Option<u32>, Option<Arc<Allocation>>) {
        let hash = container_hash(&key.container);
        let found = self.slot_hashed(key, hash);
        let row = found.and_then(|slot| self.rows.get(slot));
        let before = row.and_then(Attachment::allocation).cloned();
        let tombstone = row.and_then(Attachment::tombstone).cloned();
        let slot = self.put(hash, found, Attachment::of(after.clone(), tombstone));
        let at = slot.or(found);
        if let (Some(at), Some(allocation)) = (at, &before) {
            self.unindex_pod(at, allocation);
        }
        if let (Some(at), Some(allocation)) = (at, &after) {
            self.index_pod(at, allocation);
        }
        (slot, before)
    }

    /// Stores or removes an interface's tombstone.
    pub(crate) fn set_tombstone(&mut self, key: &Arc<AttachmentKey>, after: Option<Tombstone>) {
        let hash = container_hash(&key.container);
        let found = self.slot_hashed(key, hash);
        let row = found.and_then(|slot| self.rows.get(slot));
        let before = row
            .and_then(Attachment::tombstone)
            .map(|row| row.expires_at_ms);
        let allocation = row.and_then(Attachment::allocation).cloned();
        let expires = after.as_ref().map(|row| row.expires_at_ms);
        let slot = self.put(hash, found, Attachment::of(allocation, after));
        if let (Some(at), Some(expires)) = (found, before) {
            self.tombstones.remove(&(expires, key_hash(key), at));
        }
        if let (Some(at), Some(expires)) = (slot, expires) {
            self.tombstones.insert((expires, key_hash(key), at), ());
        }
    }

    fn put(&mut self, hash: u64, slot: Option<u32>, row: Option<Attachment>) -> Option<u32> {
        match (slot, row) {
            (Some(slot), Some(row)) => {
                self.rows.replace(slot, row);
                Some(slot)
            }
            (Some(slot), None) => {
                self.rows.remove(slot);
                self.by_container.remove(hash, slot);
                None
            }
            (None, Some(row)) => {
                let slot = self.rows.insert(row);
                self.by_container.insert(hash, slot);
                Some(slot)
            }
            (None, None) => None,
        }
    }

    fn index_pod(&mut self, slot: u32, allocation: &Allocation) {
        let Allocation { key, pod, .. } = allocation;
        self.live += 1;
        self.by_prefix
            .insert(pod.name.as_str(), allocation.owners.as_ref(), slot);
        self.by_namespace
            .insert(NamespaceEntry::of(allocation, slot), ());
        // Do not index sandboxes without a pod name, because they would all have the same hash.
        if !pod.name.as_bytes().is_empty() {
            let hash = pod_hash(pod.namespace.as_bytes(), pod.name.as_bytes());
            self.by_pod.insert(hash, slot);
        }
        if !pod.uid.as_bytes().is_empty() {
            self.by_uid.insert(uid_hash(&key.cluster, &pod.uid), slot);
        }
    }

    fn unindex_pod(&mut self, slot: u32, allocation: &Allocation) {
        let Allocation { key, pod, .. } = allocation;
        self.live -= 1;
        self.by_prefix
            .remove(pod.name.as_str(), allocation.owners.as_ref(), slot);
        self.by_namespace
            .remove(&NamespaceEntry::of(allocation, slot));
        // Sandboxes without a pod name are not in the index.
        if !pod.name.as_bytes().is_empty() {
            let hash = pod_hash(pod.namespace.as_bytes(), pod.name.as_bytes());
            self.by_pod.remove(hash, slot);
        }
        if !pod.uid.as_bytes().is_empty() {
            self.by_uid.remove(uid_hash(&key.cluster, &pod.uid), slot);
        }
    }

    /// Returns the allocations of the pods with this name, in arbitrary order. An empty name
    /// matches nothing.
    pub(crate) fn of_pod(
        &self,
        cluster: &ClusterName,
        namespace: &Namespace,
        pod: &PodName,
    ) -> impl Iterator<Item = &Arc<Allocation>> {
        let slots = self
            .by_pod
            .slots(pod_hash(namespace.as_bytes(), pod.as_bytes()));
        self.allocations(slots).filter(move |row| {
            row.key.cluster == *cluster && row.pod.namespace == *namespace && row.pod.name == *pod
        })
    }

    /// Returns the allocations of the pod with this UID, in arbitrary order.
    pub(crate) fn of_uid(
        &self,
        cluster: &ClusterName,
        uid: &PodUid,
    ) -> impl Iterator<Item = &Arc<Allocation>> {
        let slots = self.by_uid.slots(uid_hash(cluster, uid));
        self.allocations(slots)
            .filter(move |row| row.key.cluster == *cluster && row.pod.uid == *uid)
    }

    fn allocations(
        &self,
        slots: impl Iterator<Item = u32>,
    ) -> impl Iterator<Item = &Arc<Allocation>> {
        slots.filter_map(|slot| self.rows.get(slot)?.allocation())
    }

    /// Iterates over the tombstones in order of expiry, as (expiry time, hash of the key, slot).
    pub(crate) fn tombstones(&self) -> impl Iterator<Item = (u64, u64, u32)> {
        self.tombstones.iter().map(|(due, ())| due)
    }
}
