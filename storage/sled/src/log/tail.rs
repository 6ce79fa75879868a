//! Keeps an in-memory list of the log's stored chunks, and computes how appending entries changes
//! them.

use super::chunk::{self, Stored};
use super::head::Head;
use crate::Error;
use crate::database::{Database, PAYLOAD_BYTES_MAX, VALUE_BYTES_MAX, part_key};
use berth_raft::log_store::Entry;
use bytes::Bytes;
use sled::IVec;
use std::collections::BTreeMap;

/// The metadata of one stored chunk of the log: its last index, number of parts, checksum and size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Chunk {
    pub(super) last: u64,
    pub(super) parts: u16,
    pub(super) link: u32,
    pub(super) bytes: usize,
}

/// The metadata of all stored log chunks, keyed by the index of each chunk's first entry.
#[derive(Debug, Default)]
pub(super) struct Tail {
    pub(super) chunks: BTreeMap<u64, Chunk>,
}

/// The changes that one write makes to the list of log chunks. They are applied to the list only
/// after the database has accepted the write.
pub(super) struct Change<'a> {
    before: &'a Tail,
    /// The write removes all chunks that start at or after this index.
    cut_from: u64,
    added: Vec<(u64, Chunk)>,
    /// True if the write discards the whole existing log.
    reset: bool,
}

// === impl Tail ===

impl Tail {
    /// Forgets the chunks whose entries are all at or below the index `floor`. Returns the database
    /// keys of those chunks, grouped by chunk, so that they can be removed.
    pub(super) fn compact(&mut self, floor: u64) -> Vec<Vec<IVec>> {
        let mut keys = Vec::new();
        while let Some(entry) = self.chunks.first_entry() {
            if entry.get().last > floor {
                break;
            }
            let (first, chunk) = entry.remove_entry();
            keys.push(part_keys(first, chunk).collect());
        }
        keys
    }
}

fn part_keys(first: u64, chunk: Chunk) -> impl Iterator<Item = IVec> {
    (0..chunk.parts).map(move |part| IVec::from(part_key(&chunk::key(first), part)))
}

// === impl Change ===

impl<'a> Change<'a> {
    pub(super) fn new(before: &'a Tail) -> Self {
        Self {
            before,
            cut_from: u64::MAX,
            added: Vec::new(),
            reset: false,
        }
    }

    /// Adds the removal of all existing log chunks to the sled batch.
    pub(super) fn reset(&mut self, database: &Database, changes: &mut sled::Batch) {
        self.reset = true;
        for (first, chunk) in &self.before.chunks {
            database.remove_parts(changes, &chunk::key(*first), chunk.parts);
        }
    }

    /// Adds the entries to the sled batch, after removing any stored entries at or after the first
    /// new index.
    pub(super) fn append(
        &mut self,
        database: &Database,
        head: &mut Head,
        entries: &[Entry],
        changes: &mut sled::Batch,
    ) -> Result<(), Error> {
        let Some(first) = entries.first().map(|entry| entry.index) else {
            return Ok(());
        };
        check_continuity(head, entries)?;
        if first <= head.last_index {
            self.cut(database, head, first, changes)?;
        }
        let mut rest = entries;
        while !rest.is_empty() {
            let (now, later) = rest.split_at(chunk::count_fitting(rest));
            self.put(database, head, now, changes)?;
            rest = later;
        }
        Ok(())
    }

    /// Removes all entries from index `first` on. A chunk that also has earlier entries is
    /// rewritten with only those.
    fn cut(
        &mut self,
        database: &Database,
        head: &mut Head,
        first: u64,
        changes: &mut sled::Batch,
    ) -> Result<(), Error> {
        let kept = self
            .before
            .chunks
            .range(..first)
            .next_back()
            .map(|(start, chunk)| (*start, *chunk));
        for (start, chunk) in self.before.chunks.range(first..) {
            database.remove_parts(changes, &chunk::key(*start), chunk.parts);
        }
        self.cut_from = first;
        head.link = kept.map_or(0, |(_, chunk)| chunk.link);
        let Some((start, chunk)) = kept.filter(|(_, chunk)| chunk.last >= first) else {
            return Ok(());
        };
        self.cut_from = start;
        let Stored {
            previous_link,
            mut entries,
            ..
        } = read(database, start, chunk)?;
        database.remove_parts(changes, &chunk::key(start), chunk.parts);
        entries.retain(|entry| entry.index < first);
        head.link = previous_link;
        self.put(database, head, &entries, changes)
    }

    fn put(
        &mut self,
        database: &Database,
        head: &mut Head,
        entries: &[Entry],
        changes: &mut sled::Batch,
    ) -> Result<(), Error> {
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else {
            return Ok(());
        };
        let payload = chunk::encode(head, entries);
        if payload.len() > PAYLOAD_BYTES_MAX {
            let index = first.index;
            let bytes = payload.len();
            return Err(Error::misuse(format!(
                "cannot store raft log entry {index}: its {bytes} bytes exceed the limit of {PAYLOAD_BYTES_MAX}"
            )));
        }
        let parts = database.put_parts(changes, chunk::KIND, &chunk::key(first.index), &payload);
        head.link = chunk::link(&payload);
        head.last_index = last.index;
        let added = Chunk {
            last: last.index,
            parts,
            link: head.link,
            bytes: payload.len(),
        };
        self.added.push((first.index, added));
        Ok(())
    }

    /// Converts the change into a form that no longer borrows the chunk list, so that it can be
    /// applied to that list.
    pub(super) fn finish(self) -> Finished {
        Finished {
            cut_from: if self.reset { 0 } else { self.cut_from },
            added: self.added,
        }
    }
}

/// The changes to make to the in-memory list of log chunks once the database has accepted a write.
pub(super) struct Finished {
    cut_from: u64,
    added: Vec<(u64, Chunk)>,
}

// === impl Finished ===

impl Finished {
    pub(super) fn apply_to(self, tail: &mut Tail) {
        tail.chunks.split_off(&self.cut_from);
        tail.chunks.extend(self.added);
    }
}

/// Encodes the entries as one chunk that is appended to the log in a single sled value, and updates
/// `head`. Returns `None` if that is not possible, because the entries replace existing ones or do
/// not fit into one value.
pub(super) fn encode_single_value(
    head: &mut Head,
    entries: &[Entry],
) -> Result<Option<(Vec<u8>, Chunk)>, Error> {
    let (Some(first), Some(last)) = (entries.first(), entries.last()) else {
        return Ok(None);
    };
    check_continuity(head, entries)?;
    if first.index <= head.last_index || chunk::count_fitting(entries) < entries.len() {
        return Ok(None);
    }
    let payload = chunk::encode(head, entries);
    if payload.len() > VALUE_BYTES_MAX {
        return Ok(None);
    }
    head.link = chunk::link(&payload);
    head.last_index = last.index;
    let added = Chunk {
        last: last.index,
        parts: 1,
        link: head.link,
        bytes: payload.len(),
    };
    Ok(Some((payload, added)))
}

/// Reads and decodes the log chunk that starts at index `first`.
pub(super) fn read(database: &Database, first: u64, chunk: Chunk) -> Result<Stored, Error> {
    let payload = database.parts(chunk::KIND, &chunk::key(first), chunk.parts)?;
    let decoded = chunk::decode(&Bytes::from(payload));
    decoded.ok_or_else(|| {
        database.damaged(format!(
            "cannot decode the raft log entries that start at index {first}"
        ))
    })
}

/// Checks that the entries can be appended:
/// - They start after the last compacted entry, and leave no gap after the end of the log.
/// - Their indexes are consecutive.
/// - Their terms never decrease.
pub(super) fn check_continuity(head: &Head, entries: &[Entry]) -> Result<(), Error> {
    let first = entries[0].index;
    if first <= head.truncated_index || first > head.last_index + 1 {
        return Err(Error::misuse(format!(
            "appending entries from index {first}, when the raft log has {} to {}",
            head.truncated_index + 1,
            head.last_index
        )));
    }
    let neighbours = entries.iter().zip(&entries[1..]);
    for (entry, next) in neighbours {
        if next.index != entry.index + 1 || next.term < entry.term {
            let index = entry.index;
            let term = entry.term;
            return Err(Error::misuse(format!(
                "cannot store raft log entries out of order: entry {} of term {} follows entry {index} of term {term}",
                next.index, next.term
            )));
        }
    }
    Ok(())
}
