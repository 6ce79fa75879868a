//! An in-memory copy of the raft log. raft-rs reads only from this copy, so the raft thread never
//! waits for the disk to read an entry.

use super::convert;
use crate::log_store::{Loaded, Membership, SnapshotMeta};
use bytes::Bytes;
use raft::eraftpb::{ConfState, Entry, HardState, Snapshot};
use raft::{Error, GetEntriesContext, RaftState, StorageError};
use std::cell::Cell;
use std::collections::VecDeque;

/// The in-memory copy of the log, which implements `raft::Storage`. Entries are added as soon as
/// they are queued for writing, so they may not be durable yet.
pub(crate) struct LogCache {
    hard_state: HardState,
    conf_state: ConfState,
    truncated_index: u64,
    truncated_term: u64,
    entries: VecDeque<Entry>,
    /// The index of the last entry whose data was freed to save memory. The cache still keeps the
    /// index and term of such entries. Their data remains on disk, because a restart needs it.
    evicted_index: u64,
    /// For each cached entry, the total size of all entries up to and including it, counted since
    /// the store was opened.
    bytes_through: VecDeque<u64>,
    /// The value of the running total in `bytes_through` just before the first cached entry.
    bytes_before: u64,
    /// The newest snapshot that is durable on disk.
    snapshot: Option<SnapshotMeta>,
    /// True if raft-rs asked for a snapshot to send to a member, and there was no suitable one. A
    /// snapshot is unsuitable if it is too old, or if its membership does not include that member.
    snapshot_wanted: Cell<bool>,
    /// True while a newer snapshot is being written to replace the current one. During that time,
    /// the current snapshot is not offered to other members, because it would be deleted before
    /// they could finish downloading it.
    is_replaced_soon: bool,
}

/// The assumed size of an entry apart from its data and context. It is only an estimate, used when
/// limiting the size of messages and of the log.
const ENTRY_OVERHEAD_BYTES: u64 = 32;

// === impl LogCache ===

impl LogCache {
    pub(crate) fn new(loaded: Loaded) -> Self {
        let membership = loaded
            .snapshot
            .as_ref()
            .map(|meta| meta.membership.clone())
            .unwrap_or_default();
        let mut cache = LogCache {
            hard_state: convert::hard_state_to_raft(loaded.hard_state),
            conf_state: convert::membership_to_raft(&membership),
            truncated_index: loaded.truncated_index,
            truncated_term: loaded.truncated_term,
            entries: VecDeque::new(),
            evicted_index: 0,
            bytes_through: VecDeque::new(),
            bytes_before: 0,
            snapshot: loaded.snapshot,
            snapshot_wanted: Cell::new(false),
            is_replaced_soon: false,
        };
        let entries = loaded.entries.iter().map(convert::entry_to_raft);
        entries.for_each(|entry| cache.push(entry));
        cache
    }

    fn push(&mut self, entry: Entry) {
        let before = self.bytes_through.back().unwrap_or(&self.bytes_before);
        self.bytes_through.push_back(before + entry_bytes(&entry));
        self.entries.push_back(entry);
    }

    pub(crate) fn truncated_index(&self) -> u64 {
        self.truncated_index
    }

    pub(crate) fn last(&self) -> u64 {
        self.truncated_index + self.entries.len() as u64
    }

    pub(crate) fn snapshot_meta(&self) -> Option<&SnapshotMeta> {
        self.snapshot.as_ref()
    }

    pub(crate) fn set_snapshot(&mut self, meta: SnapshotMeta) {
        self.snapshot = Some(meta);
    }

    /// Records whether a newer snapshot is being written to disk. While one is, no snapshot is
    /// offered to other members.
    pub(crate) fn set_replaced_soon(&mut self, is_replaced_soon: bool) {
        self.is_replaced_soon = is_replaced_soon;
    }

    /// Returns true if raft-rs has asked for a newer snapshot since the last call, and clears the
    /// request.
    pub(crate) fn take_snapshot_wanted(&self) -> bool {
        self.snapshot_wanted.replace(false)
    }

    /// Appends the entries. Cached entries with the same or a higher index than the first new entry
    /// are removed first.
    pub(crate) fn append(&mut self, entries: &[Entry]) {
        let Some(first) = entries.first() else { return };
        let keep = first.index.saturating_sub(self.truncated_index + 1);
        debug_assert!(
            keep <= self.entries.len() as u64,
            "the log would have a gap"
        );
        self.entries.truncate(keep as usize);
        self.bytes_through.truncate(keep as usize);
        entries.iter().for_each(|entry| self.push(entry.clone()));
    }

    /// Returns the total size of the entries after index `after`, up to and including index
    /// `through`. Entries that are not in the cache are not counted.
    pub(crate) fn bytes_between(&self, after: u64, through: u64) -> u64 {
        self.bytes_to(through).saturating_sub(self.bytes_to(after))
    }

    fn bytes_to(&self, index: u64) -> u64 {
        let position = index.min(self.last()).checked_sub(self.truncated_index + 1);
        let found = position.and_then(|position| self.bytes_through.get(position as usize));
        *found.unwrap_or(&self.bytes_before)
    }

    /// Finds the longest run of entries that ends at index `through` and fits in `bytes` bytes.
    /// Returns the index just before that run.
    pub(crate) fn index_before_newest_bytes(&self, through: u64, bytes: u64) -> u64 {
        let limit = self.bytes_to(through).saturating_sub(bytes);
        if limit <= self.bytes_before {
            return self.truncated_index;
        }
        let short = self.bytes_through.partition_point(|sum| *sum < limit);
        self.truncated_index + 1 + short as u64
    }

    /// Discards all entries, so that the log continues after a snapshot from the leader with the
    /// given index and term.
    pub(crate) fn reset(&mut self, index: u64, term: u64) {
        self.entries.clear();
        self.bytes_through.clear();
        self.truncated_index = index;
        self.truncated_term = term;
    }

    /// Removes the entries up to and including `index`, and returns that entry's index and term.
    /// Returns `None` if `index` is not in the log.
    pub(crate) fn compact(&mut self, index: u64) -> Option<(u64, u64)> {
        let term = self.entry(index)?.term;
        self.bytes_before = self.bytes_to(index);
        let count = (index - self.truncated_index) as usize;
        self.entries.drain(..count);
        self.bytes_through.drain(..count);
        self.truncated_index = index;
        self.truncated_term = term;
        Some((index, term))
    }

    /// Frees the data of the entries up to and including `index`, which must already be applied. A
    /// member that still needs those entries is sent a snapshot instead.
    pub(crate) fn evict(&mut self, index: u64) {
        let position = |index: u64| (index - self.truncated_index) as usize;
        let floor = self.floor();
        if index > floor {
            let evicted = self.entries.range_mut(position(floor)..position(index));
            // Replace the data instead of calling `clear_data`, which would keep the buffer
            // allocated.
            evicted.for_each(|entry| entry.data = Bytes::new());
            self.evicted_index = index;
        }
    }

    /// Returns the index of the last entry whose data is no longer in memory, because it was
    /// compacted or freed. All later entries still have their data.
    pub(crate) fn floor(&self) -> u64 {
        self.truncated_index.max(self.evicted_index)
    }

    pub(crate) fn entry(&self, index: u64) -> Option<&Entry> {
        let position = index.checked_sub(self.truncated_index + 1)?;
        self.entries.get(position as usize)
    }

    /// Returns all entries whose data is still in memory. Tests use this to compare the logs of
    /// replicas.
    #[cfg(feature = "testkit")]
    pub(crate) fn all(&self) -> impl Iterator<Item = &Entry> {
        self.entries
            .iter()
            .filter(|entry| entry.index > self.evicted_index)
    }
}

impl raft::Storage for LogCache {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(RaftState::new(
            self.hard_state.clone(),
            self.conf_state.clone(),
        ))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _context: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        if low <= self.floor() {
            return Err(Error::Store(StorageError::Compacted));
        }
        let limit_bytes = max_size.into().unwrap_or(u64::MAX);
        let mut bytes = 0u64;
        let mut found = Vec::new();
        for index in low..high {
            let entry = self
                .entry(index)
                .ok_or(Error::Store(StorageError::Unavailable))?;
            bytes = bytes.saturating_add(entry_bytes(entry));
            // Always return at least one entry. Otherwise an entry that exceeds the limit could
            // never be sent.
            if bytes > limit_bytes && !found.is_empty() {
                break;
            }
            found.push(entry.clone());
        }
        Ok(found)
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        if index == self.truncated_index {
            return Ok(self.truncated_term);
        }
        if index < self.truncated_index {
            return Err(Error::Store(StorageError::Compacted));
        }
        self.entry(index)
            .map(|entry| entry.term)
            .ok_or(Error::Store(StorageError::Unavailable))
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.truncated_index + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last())
    }

    /// Returns the snapshot to offer to member `to`. The current snapshot is only suitable if both
    /// of these hold:
    /// - The entries after it are still in memory.
    /// - Its membership includes `to`, because raft-rs on that member would ignore it otherwise.
    ///
    /// If it is not suitable, requests a new snapshot and returns a temporary error.
    fn snapshot(&self, request_index: u64, to: u64) -> raft::Result<Snapshot> {
        match &self.snapshot {
            // The snapshot is about to be replaced. raft-rs will ask again later, and then get the
            // new one.
            Some(_) if self.is_replaced_soon => {
                Err(Error::Store(StorageError::SnapshotTemporarilyUnavailable))
            }
            Some(meta)
                if meta.index >= request_index.max(self.evicted_index)
                    && convert::is_member(&meta.membership, to) =>
            {
                Ok(convert::snapshot_to_raft(meta))
            }
            _ => {
                self.snapshot_wanted.set(true);
                Err(Error::Store(StorageError::SnapshotTemporarilyUnavailable))
            }
        }
    }
}

fn entry_bytes(entry: &Entry) -> u64 {
    (entry.data.len() + entry.context.len()) as u64 + ENTRY_OVERHEAD_BYTES
}

/// Returns the membership from which the log replay starts. This is the stored snapshot's
/// membership, or an empty one if there is no snapshot.
pub(crate) fn initial_membership(loaded: &Loaded) -> Membership {
    loaded
        .snapshot
        .as_ref()
        .map(|meta| meta.membership.clone())
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn entry(index: u64, bytes: usize) -> Entry {
        Entry {
            index,
            data: vec![0; bytes].into(),
            ..Entry::default()
        }
    }

    fn naive(cache: &LogCache, after: u64, through: u64) -> u64 {
        let counted = cache
            .entries
            .iter()
            .filter(|entry| entry.index > after && entry.index <= through);
        counted.map(entry_bytes).sum()
    }

    proptest! {
        /// Promise: what parts of the log take is known exactly, whatever was appended, overwritten and forgotten before.
        #[test]
        fn bytes_are_counted(steps in prop::collection::vec((0u64..6, 0usize..50, any::<bool>()), 1..60)) {
            let mut cache = LogCache::new(Loaded::default());
            for (back, bytes, compacts) in steps {
                if compacts && cache.last() > cache.truncated_index {
                    let index = cache.truncated_index + 1 + back % (cache.last() - cache.truncated_index);
                    cache.compact(index);
                } else {
                    let first = (cache.last() + 1).saturating_sub(back).max(cache.truncated_index + 1);
                    cache.append(&[entry(first, bytes), entry(first + 1, 2 * bytes)]);
                }
                let (floor, last) = (cache.truncated_index, cache.last());
                for through in floor..=last {
                    for after in floor..=through {
                        prop_assert_eq!(cache.bytes_between(after, through), naive(&cache, after, through));
                    }
                    let first = cache.index_before_newest_bytes(through, 100);
                    prop_assert!(naive(&cache, first, through) <= 100);
                    prop_assert!(first == floor || naive(&cache, first - 1, through) > 100);
                }
            }
        }
    }
}
