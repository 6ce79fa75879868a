//! Stores snapshots in the log's database. A snapshot's chunks are first written one by one
//! (staged). A single write then installs the snapshot, and the obsolete chunks are removed a few
//! at a time.

use super::SledLog;
use super::head::Head;
use super::tail::Change;
use crate::Error;
use crate::checksum::{frame, unframe};
use berth_raft::log_store::{InstallSnapshot, SnapshotMeta};
use berth_raft::state_machine::CHUNK_BYTES_MAX;
use bytes::Bytes;
use sled::{Batch, IVec};
use std::collections::{BTreeMap, BTreeSet};

pub(super) const KIND: u8 = b's';

/// When a snapshot chunk is written, the keys for this many following chunks are created too, with
/// empty values.
///
/// sled splits a leaf when it reaches 17 keys, and rewrites all its values. Creating the keys early
/// makes the splits happen while the values are still empty. Otherwise each chunk would be written
/// three times, which would slow the log's syncs.
const KEYS_AHEAD: u32 = 18;

/// Tracks the snapshots whose chunks have been written but which are not installed yet.
///
/// Each such snapshot gets a new generation number, and its chunks are stored under that number
/// instead of the snapshot's index. Writing a snapshot therefore never overwrites the installed
/// one, even if both have the same index.
#[derive(Debug, Default)]
pub(super) struct Staging {
    /// The snapshots that are not installed yet, keyed by their log index.
    snapshots: BTreeMap<u64, Staged>,
    next_generation: u64,
}

#[derive(Debug)]
struct Staged {
    generation: u64,
    /// Maps each written chunk's number to its checksum and length.
    chunks: BTreeMap<u32, (u32, usize)>,
    /// The number of chunks that were written in order from the first one, and the checksum of
    /// those chunks together. Without this, installing the snapshot would have to combine thousands
    /// of checksums, which would delay log writes.
    in_order: (u32, u32),
    /// The chunk numbers whose key was created in advance with an empty value, and whose chunk has
    /// not been written yet.
    empty: BTreeSet<u32>,
}

/// Writes one chunk of the snapshot at `index`. The chunk is not used until a later write installs
/// the snapshot.
pub(super) fn stage(log: &mut SledLog, index: u64, number: u32, chunk: &[u8]) -> Result<(), Error> {
    if !log.loaded {
        return Err(Error::misuse(
            "cannot store a raft snapshot, because the raft log has not been loaded from disk yet",
        ));
    }
    if chunk.len() > CHUNK_BYTES_MAX {
        let bytes = chunk.len();
        return Err(Error::misuse(format!(
            "cannot store a raft snapshot: a chunk of {bytes} bytes exceeds the limit of {CHUNK_BYTES_MAX}"
        )));
    }
    let staged = log.staging.get_or_create(index);
    for ahead in number.saturating_add(1)..=number.saturating_add(KEYS_AHEAD) {
        if !staged.chunks.contains_key(&ahead) && staged.empty.insert(ahead) {
            log.database
                .insert(&key(staged.generation, ahead), Vec::new())?;
        }
    }
    staged.empty.remove(&number);
    let key = key(staged.generation, number);
    let checked = (crc32c::crc32c(chunk), chunk.len());
    staged.chunks.insert(number, checked);
    if number < staged.in_order.0 {
        staged.in_order = (0, 0);
    }
    if number == staged.in_order.0 {
        staged.in_order = (number + 1, crc32c::crc32c_append(staged.in_order.1, chunk));
    }
    log.database.insert(&key, frame(KIND, &key, chunk))
}

/// Checks that all chunks of a snapshot have been written, and makes `head` refer to that snapshot.
/// Also empties the log if `reset_log` is set.
pub(super) fn install(
    log: &SledLog,
    install: &InstallSnapshot,
    head: &mut Head,
    tail: &mut Change<'_>,
    changes: &mut Batch,
) -> Result<(), Error> {
    let meta = &install.meta;
    if head
        .snapshot
        .as_ref()
        .is_some_and(|old| old.index > meta.index)
    {
        return Err(Error::misuse(format!(
            "cannot install the raft snapshot at index {}, because this server already has a newer one",
            meta.index
        )));
    }
    head.snapshot_generation = log.staging.check(meta)?;
    if install.reset_log {
        if meta.index < head.truncated_index {
            let index = meta.index;
            let floor = head.truncated_index;
            return Err(Error::misuse(format!(
                "cannot install the raft snapshot at index {index}, because it is too old: the raft log is already compacted up to index {floor}"
            )));
        }
        tail.reset(&log.database, changes);
        head.truncated_index = meta.index;
        head.truncated_term = meta.term;
        head.last_index = meta.index;
        head.link = 0;
        head.membership = meta.membership.clone();
    }
    head.snapshot = Some(meta.clone());
    Ok(())
}

/// Reads chunk `number` of the installed snapshot. Fails if the installed snapshot is not the one
/// at `index`.
pub(super) fn read(log: &SledLog, index: u64, number: u32) -> Result<Bytes, Error> {
    let installed = log.head.snapshot.as_ref();
    if !installed.is_some_and(|meta| meta.index == index && number < meta.chunks) {
        return Err(Error::misuse(format!(
            "cannot read chunk {number} of the raft snapshot at index {index}, because that is not this server's current snapshot"
        )));
    }
    read_stored_chunk(log, number).inspect_err(|error| log.database.poison(error))
}

/// Reads chunk `number` of the installed snapshot from the database, and verifies its checksum.
pub(super) fn read_stored_chunk(log: &SledLog, number: u32) -> Result<Bytes, Error> {
    let key = key(log.head.snapshot_generation, number);
    let Some(value) = log.database.value(&key)? else {
        return Err(log
            .database
            .damaged(format!("chunk {number} of the raft snapshot is missing")));
    };
    let chunk = unframe(KIND, &key, &value).map_err(|what| log.database.damaged(what))?;
    Ok(Bytes::copy_from_slice(chunk))
}

/// Picks out the snapshot keys that do not belong to the installed snapshot, and returns them so
/// that they can be removed. They are left over from before the restart.
///
/// Also resets `log.staging`, so that the next snapshot gets a generation number that none of the
/// keys uses.
pub(super) fn leftovers(log: &mut SledLog, keys: Vec<IVec>) -> Vec<IVec> {
    let installed = log.head.snapshot.as_ref().map_or(0, |meta| meta.chunks);
    let installed_generation = log.head.snapshot_generation;
    let newest = keys
        .iter()
        .filter_map(|key| parse_key(key))
        .map(|(generation, _)| generation)
        .max();
    log.staging = Staging {
        snapshots: BTreeMap::new(),
        next_generation: newest.unwrap_or(0).max(installed_generation) + 1,
    };
    let is_installed = |key: &IVec| {
        parse_key(key).is_some_and(|(generation, number)| {
            generation == installed_generation && number < installed
        })
    };
    keys.into_iter().filter(|key| !is_installed(key)).collect()
}

/// Returns the database key of a snapshot chunk: the byte `s`, the generation, and the chunk's
/// number.
fn key(generation: u64, number: u32) -> [u8; 13] {
    let mut key = [KIND; 13];
    key[1..9].copy_from_slice(&generation.to_be_bytes());
    key[9..].copy_from_slice(&number.to_be_bytes());
    key
}

fn parse_key(key: &[u8]) -> Option<(u64, u32)> {
    let (generation, number) = key.strip_prefix(&[KIND])?.split_at_checked(8)?;
    let generation = u64::from_be_bytes(generation.try_into().ok()?);
    Some((generation, u32::from_be_bytes(number.try_into().ok()?)))
}

// === impl Staging ===

impl Staging {
    fn get_or_create(&mut self, index: u64) -> &mut Staged {
        self.snapshots.entry(index).or_insert_with(|| {
            let generation = self.next_generation;
            self.next_generation += 1;
            Staged {
                generation,
                chunks: BTreeMap::new(),
                in_order: (0, 0),
                empty: BTreeSet::new(),
            }
        })
    }

    /// Checks that all chunks of the snapshot have been written and match its checksum. Returns the
    /// generation under which they are stored.
    fn check(&self, meta: &SnapshotMeta) -> Result<u64, Error> {
        let Some(staged) = self.snapshots.get(&meta.index) else {
            let index = meta.index;
            return Err(Error::misuse(format!(
                "cannot install the raft snapshot at index {index}, because it was never written to disk"
            )));
        };
        let in_order = Some(staged.in_order).filter(|(count, _)| *count <= meta.chunks);
        let (known, mut whole) = in_order.unwrap_or_default();
        for number in known..meta.chunks {
            let Some((checksum, length)) = staged.chunks.get(&number) else {
                return Err(Error::misuse(format!(
                    "cannot install the raft snapshot at index {}, because its chunk {number} of {} was never written to disk",
                    meta.index, meta.chunks
                )));
            };
            whole = crc32c::crc32c_combine(whole, *checksum, *length);
        }
        if whole != meta.crc {
            return Err(Error::misuse(format!(
                "cannot install the raft snapshot at index {}, because it does not match its checksum",
                meta.index
            )));
        }
        Ok(staged.generation)
    }

    /// Returns the total size of the chunks written so far for the snapshot at `index`.
    pub(super) fn bytes(&self, index: u64) -> usize {
        let chunks = self
            .snapshots
            .get(&index)
            .into_iter()
            .flat_map(|staged| staged.chunks.values());
        chunks.map(|(_, length)| length).sum()
    }

    /// Called when a snapshot has been installed. Stops tracking that snapshot and all older ones.
    /// Returns the keys to remove: all keys of the older snapshots, and any keys beyond the last
    /// chunk of the installed one.
    pub(super) fn take_obsolete_keys(&mut self, installed: &SnapshotMeta) -> Vec<IVec> {
        let mut garbage = Vec::new();
        let newer = self.snapshots.split_off(&(installed.index + 1));
        for (index, staged) in std::mem::replace(&mut self.snapshots, newer) {
            let kept = if index == installed.index {
                installed.chunks
            } else {
                0
            };
            let superfluous = staged
                .chunks
                .into_keys()
                .filter(|number| *number >= kept)
                .chain(staged.empty);
            garbage.extend(superfluous.map(|number| IVec::from(&key(staged.generation, number))));
        }
        garbage
    }
}

/// Returns the database keys of all chunks of a snapshot. Used to remove a snapshot after a newer
/// one has replaced it.
pub(super) fn keys(generation: u64, meta: &SnapshotMeta) -> Vec<IVec> {
    (0..meta.chunks)
        .map(|number| IVec::from(&key(generation, number)))
        .collect()
}
