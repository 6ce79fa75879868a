//! The raft log, stored in sled. The entries of each written batch are stored together as a chunk,
//! keyed by their first index. The entries' content is not interpreted.
//!
//! The database holds log chunks, snapshot chunks, and a head record. The head record contains the
//! hard state, the membership, the snapshot's metadata and the log's bounds.
//!
//! A plain append writes a single sled value, which also includes the head's changed fields. Any
//! other write is a sled batch. Everything is in one sled tree, because batches are only atomic
//! within a tree.

mod chunk;
mod head;
mod load;
mod snapshot;
mod tail;

use crate::Error;
use crate::database::{Database, DatabaseOptions};
use berth_raft::log_store::{self, Batch, Loaded, LogStore};
use bytes::Bytes;
use head::Head;
use sled::IVec;
use snapshot::Staging;
use std::any::Any;
use std::collections::VecDeque;
use std::path::Path;
use std::sync::Arc;
use tail::Tail;
use uuid::Uuid;

/// The most obsolete keys that one write removes. They are removed gradually, because removing ten
/// thousand keys at once stalled the log for 150 ms.
const REMOVALS_PER_WRITE: usize = 16;
/// Each synced write also removes some obsolete keys: this many, plus one per KiB of entries
/// written. At that rate, the keys that a snapshot makes obsolete are gone before the next snapshot
/// is taken.
const REMOVALS_MIN: usize = 2;

/// The log counts as under load if more than this many bytes of entries were appended between two
/// calls of [`LogStore::tidy`]. That is about 50 commands.
const QUIET_BYTES: usize = 16 * 1024;

/// How many consecutive calls of [`LogStore::tidy`] must find the log idle before its file may be
/// rewritten. A rewrite that started between two bursts of load would slow the second burst.
const QUIET_CALLS: u32 = 30;

/// A replica's raft log, stored in sled. [`LogStore`] describes its guarantees. After a failed
/// write, all later calls fail.
#[derive(Debug)]
pub struct SledLog {
    database: Database,
    head: Head,
    tail: Tail,
    staging: Staging,
    /// Obsolete keys that wait to be removed from the database. The keys in each inner `Vec` are
    /// removed atomically.
    garbage: VecDeque<Vec<IVec>>,
    /// True if removing obsolete keys has fallen behind, meaning that many were still queued when
    /// the current snapshot was installed. Each write then removes the maximum number.
    is_removal_behind: bool,
    /// The size of the installed snapshot in bytes.
    snapshot_bytes: usize,
    /// The bytes of entries appended since the last call of [`LogStore::tidy`].
    appended_bytes: usize,
    /// The number of consecutive calls of [`LogStore::tidy`] that found the log idle, with no
    /// obsolete keys to remove.
    quiet_calls: u32,
    loaded: bool,
    _lock: Option<Arc<dyn Any + Send + Sync>>,
}

/// Creates an empty raft log at `path`. It is durable on return.
pub(crate) fn create(path: &Path) -> Result<(), Error> {
    Database::create(path, &Head::default().encode())
}

// === impl SledLog ===

impl SledLog {
    /// Opens an existing raft log. A missing log is an error, and is never created here.
    ///
    /// # Errors
    /// Returns `Damaged` if the log is corrupt, or an error from sled or the file system.
    pub fn open(path: &Path, options: DatabaseOptions) -> Result<Self, Error> {
        // Remove any leftover copy of the database first, because sled needs free disk space to
        // open.
        Database::remove_leftover(path)?;
        let database = Database::open(path, options)?;
        Ok(Self {
            database,
            head: Head::default(),
            tail: Tail::default(),
            staging: Staging::default(),
            garbage: VecDeque::new(),
            is_removal_behind: false,
            snapshot_bytes: 0,
            appended_bytes: 0,
            quiet_calls: 0,
            loaded: false,
            _lock: None,
        })
    }

    /// Creates an empty raft log outside a data directory, for tests and benchmarks.
    ///
    /// # Errors
    /// Returns an error from sled or the file system.
    pub fn create(path: &Path) -> Result<(), Error> {
        create(path)
    }

    /// Checks that the log belongs to the data directory with the id `store`, and fails if it was
    /// copied from another one.
    pub(crate) fn with_owner_checked(self, store: Uuid) -> Result<Self, Error> {
        self.database.check_or_set_owner(store)?;
        Ok(self)
    }

    /// Keeps `lock` alive for as long as the log is open, so that the data directory stays locked.
    pub(crate) fn with_lock(mut self, lock: Arc<dyn Any + Send + Sync>) -> Self {
        self._lock = Some(lock);
        self
    }

    fn write_batch(&mut self, batch: &Batch) -> Result<(), Error> {
        if !self.loaded {
            return Err(Error::misuse(
                "cannot write to the raft log, because it has not been loaded from disk yet",
            ));
        }
        let sizes = batch.entries.iter().map(|entry| entry.data.len());
        let bytes: usize = sizes.sum();
        self.appended_bytes = self.appended_bytes.saturating_add(bytes);
        let head = self.head.next(batch.hard_state);
        if !self.try_write_single_value(&head, batch)? {
            self.write_as_sled_batch(head, batch)?;
        }
        if batch.must_sync {
            self.remove_garbage(if self.is_removal_behind {
                REMOVALS_PER_WRITE
            } else {
                REMOVALS_PER_WRITE.min(REMOVALS_MIN + bytes / 1024)
            })?;
            self.database.commit(self.head.sequence)?;
        }
        Ok(())
    }

    /// Tries to write the batch as a single sled value, which is cheaper than a sled batch. That is
    /// possible if the batch only appends one chunk of entries, or only changes the hard state.
    /// Otherwise returns false without writing.
    fn try_write_single_value(&mut self, head: &Head, batch: &Batch) -> Result<bool, Error> {
        let is_more =
            batch.snapshot.is_some() || batch.membership.is_some() || batch.compact_to.is_some();
        if is_more {
            return Ok(false);
        }
        let mut head = head.clone();
        match batch.entries.first() {
            None => {
                head.check_commit_index(batch)?;
                self.database.replace_head(&head.encode())?;
            }
            Some(first) => {
                let key = chunk::key(first.index);
                let Some((payload, added)) = tail::encode_single_value(&mut head, &batch.entries)?
                else {
                    return Ok(false);
                };
                head.check_commit_index(batch)?;
                self.database.put_unbatched(chunk::KIND, &key, &payload)?;
                self.tail.chunks.insert(first.index, added);
            }
        }
        self.head = head;
        Ok(true)
    }

    /// Writes any kind of batch, together with the head record, as one atomic sled batch.
    fn write_as_sled_batch(&mut self, mut head: Head, batch: &Batch) -> Result<(), Error> {
        let mut tail = tail::Change::new(&self.tail);
        let mut changes = sled::Batch::default();
        if let Some(install) = &batch.snapshot {
            snapshot::install(self, install, &mut head, &mut tail, &mut changes)?;
        }
        tail.append(&self.database, &mut head, &batch.entries, &mut changes)?;
        head.check_commit_index(batch)?;
        if let Some(membership) = &batch.membership {
            head.membership = membership.clone();
        }
        if let Some((index, term)) = batch.compact_to {
            head.compact_to(index, term)?;
        }
        let tail = tail.finish();
        self.database.apply(changes, &head.encode())?;
        tail.apply_to(&mut self.tail);
        self.garbage.extend(self.tail.compact(head.truncated_index));
        let before = std::mem::replace(&mut self.head, head);
        if batch.snapshot.is_some() {
            self.discard_obsolete_snapshots(&before);
        }
        Ok(())
    }

    /// Removes about `count` obsolete keys. The caller must commit afterwards, or a crash could
    /// lose acknowledged records.
    ///
    /// The reason is that a removal makes sled move the neighbouring records. sled may then reuse
    /// their old location before the new one is synced.
    fn remove_garbage(&mut self, count: usize) -> Result<(), Error> {
        let mut removed = 0;
        while removed < count
            && let Some(keys) = self.garbage.pop_front()
        {
            removed += keys.len();
            self.database.remove(&keys)?;
        }
        self.is_removal_behind &= !self.garbage.is_empty();
        Ok(())
    }

    /// Called after a snapshot has been installed. Queues the chunks of obsolete snapshots for
    /// removal. These are the previously installed snapshot, and any older snapshots that were
    /// never installed.
    fn discard_obsolete_snapshots(&mut self, before: &Head) {
        let Some(installed) = &self.head.snapshot else {
            return;
        };
        self.snapshot_bytes = self.staging.bytes(installed.index);
        self.is_removal_behind = self.garbage.len() > REMOVALS_PER_WRITE;
        let mut keys = self.staging.take_obsolete_keys(installed);
        if let Some(old) = &before.snapshot {
            keys.extend(snapshot::keys(before.snapshot_generation, old));
        }
        self.garbage.extend(keys.into_iter().map(|key| vec![key]));
    }

    /// Does one step of maintenance while the log is idle: first removes obsolete keys, and then
    /// shrinks the file. Returns true if there is more to do.
    fn tidy_step(&mut self) -> Result<bool, Error> {
        let appended_bytes = std::mem::take(&mut self.appended_bytes);
        if self.database.is_shrinking() {
            return self.database.shrink();
        }
        if !self.loaded || appended_bytes > QUIET_BYTES {
            self.quiet_calls = 0;
            return Ok(false);
        }
        if !self.garbage.is_empty() {
            self.remove_garbage(REMOVALS_PER_WRITE)?;
            self.database.commit(self.head.sequence)?;
            return Ok(true);
        }
        self.quiet_calls = (self.quiet_calls + 1) % QUIET_CALLS;
        Ok(self.quiet_calls == 0
            && self.database.is_worth_shrinking(self.record_bytes())?
            && self.begin_shrinking()?)
    }

    /// Starts rewriting the database into a smaller file, regardless of its current size.
    /// [`LogStore::tidy`] continues the work. Returns false if the copy could not be created.
    ///
    /// # Errors
    /// Returns an IO error if the file cannot be inspected.
    pub fn begin_shrinking(&mut self) -> Result<bool, Error> {
        self.database.begin_shrinking(self.record_bytes())
    }

    fn record_bytes(&self) -> u64 {
        let log_bytes: usize = self.tail.chunks.values().map(|chunk| chunk.bytes).sum();
        (log_bytes + self.snapshot_bytes) as u64
    }

    /// Converts an error to the log store's error type, labelled with the operation `doing`. Also
    /// marks the database as failed, so that all later calls fail.
    fn poison_on_error<R>(
        &self,
        doing: &'static str,
        result: Result<R, Error>,
    ) -> Result<R, log_store::Error> {
        result.map_err(|error| {
            self.database.poison(&error);
            log_store::Error {
                doing,
                source: Box::new(error),
            }
        })
    }
}

impl LogStore for SledLog {
    fn load(&mut self) -> Result<Loaded, log_store::Error> {
        let result = load::load(self);
        self.poison_on_error("loading the raft log", result)
    }

    fn write(&mut self, batch: &Batch) -> Result<(), log_store::Error> {
        let result = self.write_batch(batch);
        self.poison_on_error("writing to the raft log", result)
    }

    fn stage_chunk(
        &mut self,
        index: u64,
        number: u32,
        chunk: &[u8],
    ) -> Result<(), log_store::Error> {
        let result = snapshot::stage(self, index, number, chunk);
        self.poison_on_error("writing a snapshot chunk", result)
    }

    fn tidy(&mut self) -> Result<bool, log_store::Error> {
        let result = self.tidy_step();
        self.poison_on_error("compacting the raft log", result)
    }

    fn read_chunk(&self, index: u64, number: u32) -> Result<Bytes, log_store::Error> {
        let result = snapshot::read(self, index, number);
        result.map_err(|error| log_store::Error {
            doing: "reading a snapshot chunk",
            source: Box::new(error),
        })
    }
}
