//! Prefetches the rows that a log entry's commands will need into the CPU cache. This affects only
//! speed, and never results.
//!
//! A lookup goes from a hash to a bucket, then to a row, and then to the row's key. With a million
//! rows, each of these steps is a cache miss. This module does each step for a whole batch of
//! commands, so that the CPU can wait for many reads at once.

use super::attachments::{Attachment, container_hash, pod_hash, uid_hash};
use super::index::Index;
use super::{Ledger, Record};
use crate::address::number;
use crate::command::{Command, Proposal};
use crate::id::{AttachmentKey, Generation, NodeId, PodIdentity};
use crate::row::{AddressState, Allocation};
use std::hint::black_box;
use std::net::IpAddr;
use std::sync::Arc;

/// The number of commands or rows that are prefetched in one batch. A larger batch would evict its
/// first rows from the CPU's TLB before they are used.
pub(super) const BATCH_SIZE: usize = 64;
/// The smallest batch for which prefetching pays off.
const BATCH_SIZE_MIN: usize = 8;

/// The keys under which an existing or future allocation is indexed.
struct IndexKeys<'a> {
    key: &'a AttachmentKey,
    pod: &'a PodIdentity,
    node: NodeId,
    address: Option<&'a IpAddr>,
    /// The allocation's generation, or `None` for a new allocation, which will be its node's
    /// newest.
    generation: Option<Generation>,
}

// === impl Ledger ===

impl Ledger {
    /// Prefetches the rows that the ADDs and DELs among these proposals will read.
    pub(super) fn prefetch(&self, proposals: &[Proposal]) {
        if proposals.len() < BATCH_SIZE_MIN {
            return;
        }
        let live = self.prefetch_keys(proposals.iter().filter_map(key));
        let bound = proposals.iter().filter_map(|proposal| {
            let bind = proposal.command.decided_bind()?;
            Some(IndexKeys {
                key: &bind.key,
                pod: &bind.pod,
                node: bind.node,
                address: bind.addresses.first(),
                generation: None,
            })
        });
        self.prefetch_indexes(
            bound
                .chain(live.iter().map(|row| IndexKeys::of(row)))
                .collect(),
        );
    }

    /// Prefetches the index entries that loading these snapshot records will touch.
    pub(super) fn prefetch_records(&self, records: &[Record]) {
        if records.len() < BATCH_SIZE_MIN {
            return;
        }
        let mut keys = Vec::new();
        let mut places = Vec::new();
        for record in records {
            match record {
                Record::Allocation(row) | Record::Bound(row) => {
                    keys.push(&*row.key);
                    places.push(IndexKeys::of(row));
                }
                Record::Address {
                    state: AddressState::Bound { key, .. },
                    ..
                } => keys.push(key),
                Record::Tombstone(row) => keys.push(&row.key),
                _ => {}
            }
        }
        self.prefetch_keys(keys.into_iter());
        self.prefetch_nodes(&places);
    }

    /// Looks up the allocations for these keys, and prefetches the fields that a command will
    /// compare or record.
    fn prefetch_keys<'a>(
        &self,
        keys: impl Iterator<Item = &'a AttachmentKey>,
    ) -> Vec<&Arc<Allocation>> {
        let attachments = &self.attachments;
        let hashes: Vec<u64> = keys.map(|key| container_hash(&key.container)).collect();
        touch_index(&attachments.by_container, &hashes);
        let slots = |hash: &u64| attachments.by_container.slots(*hash).next();
        let slots: Vec<u32> = hashes.iter().filter_map(slots).collect();
        let rows: Vec<&Attachment> = slots
            .iter()
            .filter_map(|slot| attachments.at(*slot))
            .collect();
        let live: Vec<&Arc<Allocation>> = rows.iter().filter_map(|row| row.allocation()).collect();
        touch_rows(&live);
        live
    }

    fn prefetch_indexes(&self, places: Vec<IndexKeys>) {
        let attachments = &self.attachments;
        let pods: Vec<u64> = places.iter().map(IndexKeys::pod_hash).collect();
        let uids: Vec<u64> = places.iter().map(IndexKeys::uid_hash).collect();
        touch_index(&attachments.by_pod, &pods);
        touch_index(&attachments.by_uid, &uids);
        touch(&places, |place| {
            let state = place.address.and_then(|at| self.addresses.get(number(*at)));
            u64::from(state.is_some())
        });
        self.prefetch_nodes(&places);
    }

    fn prefetch_nodes(&self, places: &[IndexKeys]) {
        let on_node = |place: &IndexKeys| Some((self.nodes.get(place.node)?, place.generation));
        let nodes: Vec<_> = places.iter().filter_map(on_node).collect();
        touch(&nodes, |(entry, _)| u64::from(entry.usage.allocations));
        touch(&nodes, |(entry, generation)| {
            let found = match generation {
                Some(generation) => entry.allocations.get(generation),
                None => entry.allocations.last(),
            };
            u64::from(found.is_some())
        });
    }
}

fn key(proposal: &Proposal) -> Option<&AttachmentKey> {
    match &proposal.command {
        Command::Release(release) => Some(&release.key),
        other => other.decided_bind().map(|bind| &*bind.key),
    }
}

pub(super) fn touch_rows(rows: &[&Arc<Allocation>]) {
    touch(rows, |row| row.generation.0);
    touch(rows, |row| {
        row.pod.uid.as_bytes().len() as u64 ^ row.bound_at_ms
    });
    touch(rows, |row| u64::from(row.parameters[0]) ^ row.invoked_at_ms);
    touch(rows, |row| row.key.container.as_bytes().len() as u64);
    touch(rows, |row| row.key.interface.as_bytes().len() as u64);
    touch(rows, |row| {
        u64::from(row.addresses.iter().any(IpAddr::is_ipv4))
    });
}

fn touch_index(index: &Index, hashes: &[u64]) {
    touch(hashes, |hash| index.touch_bucket(*hash));
    touch(hashes, |hash| index.touch_entries(*hash));
}

/// Calls `read` for every item, to load its memory. The reads are independent, so the CPU can
/// overlap them.
fn touch<T>(items: &[T], read: impl Fn(&T) -> u64) {
    black_box(items.iter().fold(0, |sum: u64, item| sum ^ read(item)));
}

// === impl Place ===

impl<'a> IndexKeys<'a> {
    fn of(row: &'a Allocation) -> Self {
        Self {
            key: &row.key,
            pod: &row.pod,
            node: row.node,
            address: row.addresses.first(),
            generation: Some(row.generation),
        }
    }

    fn pod_hash(&self) -> u64 {
        pod_hash(self.pod.namespace.as_bytes(), self.pod.name.as_bytes())
    }

    fn uid_hash(&self) -> u64 {
        uid_hash(&self.key.cluster, &self.pod.uid)
    }
}
