//! Appends and commits records to the history. Each history has exactly one writer.

use super::head::Head;
use super::index::Index;
use super::state::Shared;
use super::volume::Volume;
use super::{KEY_BYTES_MAX, Record, Through};
use crate::database::Witness;
use crate::{DatabaseOptions, Error};
use rustix::io::Errno;
use std::any::Any;
use std::sync::Arc;

/// The history starts a new data file (volume) when the current one reaches this size, even if it
/// has few blocks. Commits without records also make the file grow. The size must be limited
/// because startup reads the whole newest file.
const VOLUME_BYTES_MAX: u64 = 32 << 20;

/// Appends records to a history. There is one writer per history. After any error, all later calls
/// fail.
///
/// Some methods are documented as durable on return. They also commit any records that were
/// appended earlier.
#[derive(Debug)]
pub struct HistoryWriter {
    pub(super) shared: Arc<Shared>,
    /// The history's metadata as the next commit will write it.
    pub(super) head: Head,
    pub(super) volume: Volume,
    witness: Witness,
    options: DatabaseOptions,
    /// The raft index and the running hash of each record that was appended but is not committed
    /// yet.
    buffer: Vec<(u64, [u8; 32])>,
    _lock: Option<Arc<dyn Any + Send + Sync>>,
}

impl HistoryWriter {
    pub(super) fn new(
        shared: Arc<Shared>,
        volume: Volume,
        witness: Witness,
        options: DatabaseOptions,
    ) -> Self {
        let head = shared.state().head.clone();
        Self {
            shared,
            head,
            volume,
            witness,
            options,
            buffer: Vec::new(),
            _lock: None,
        }
    }

    /// Keeps `lock` alive for as long as this writer exists, so that the data directory stays
    /// locked.
    pub(crate) fn with_lock(mut self, lock: Arc<dyn Any + Send + Sync>) -> Self {
        self._lock = Some(lock);
        self
    }

    /// Returns the position up to which the history is durable.
    pub fn through(&self) -> Through {
        self.shared.state().head.through
    }

    /// Returns the number of appended records that wait for [`HistoryWriter::commit`].
    pub fn buffered(&self) -> usize {
        self.buffer.len()
    }

    /// Appends records, which must be in revision order.
    ///
    /// After a restart, replaying the raft log produces records that are already stored. Such
    /// records are not stored again. Their running hash is only compared with the stored one.
    ///
    /// # Errors
    /// Returns `Damaged` if that hash differs. Returns `Misuse` if a revision is skipped, a key is
    /// too long, or the raft index decreases.
    pub fn append(&mut self, records: Vec<Record>) -> Result<(), Error> {
        self.guarded(|writer| {
            records
                .into_iter()
                .try_for_each(|record| writer.append_one(record))
        })
    }

    /// Declares that the history is complete up to raft index `index`, including the entries that
    /// produced no records.
    ///
    /// The writer cannot know this by itself, because one raft entry may produce several records.
    /// Without this call, [`Through::index`] stays one below the raft index of the last record.
    pub fn complete_through_index(&mut self, index: u64) {
        self.head.through.index = self.head.through.index.max(index);
    }

    /// Makes all appended records durable and visible to readers, in one atomic write. Returns the
    /// new durable position.
    ///
    /// # Errors
    /// Returns an IO error if the write fails.
    pub fn commit(&mut self) -> Result<Through, Error> {
        self.guarded(|writer| {
            if writer.head.through != writer.through() {
                writer.store()?;
            }
            Ok(writer.head.through)
        })
    }

    fn append_one(&mut self, mut record: Record) -> Result<(), Error> {
        let Record {
            revision,
            index,
            chain,
            ..
        } = record;
        let next = self.head.through.revision + 1;
        if revision < next {
            return self.compare(&record);
        }
        if revision > next
            || self
                .buffer
                .last()
                .is_some_and(|(before, _)| index < *before)
        {
            return Err(Error::misuse(format!(
                "revision {revision} (raft index {index}) is out of order and cannot be appended to the history, whose next revision is {next}"
            )));
        }
        normalize_keys(&mut record)?;
        self.volume.push(&record);
        self.buffer.push((index, chain));
        self.head.through.revision = revision;
        self.head.through.chain = chain;
        self.complete_through_index(index.saturating_sub(1));
        Ok(())
    }

    /// Checks that a replayed record has the same chain hash as the record already stored for its
    /// revision.
    fn compare(&self, record: &Record) -> Result<(), Error> {
        let revision = record.revision;
        match self.chain_at(revision)? {
            Some(chain) if chain != record.chain => Err(self.shared.files.damaged(format!(
                "replaying revision {revision} gave a different hash than the one stored in the history"
            ))),
            _ => Ok(()),
        }
    }

    /// Returns the running hash that is stored for a revision. Returns `None` if the revision has
    /// been deleted, or lies in a gap that is still to be fetched. The hash at the end of a gap is
    /// checked later, when the gap is filled.
    fn chain_at(&self, revision: u64) -> Result<Option<[u8; 32]>, Error> {
        let behind = (self.head.through.revision - revision) as usize;
        if let Some((_, chain)) = self.buffer.iter().nth_back(behind) {
            return Ok(Some(*chain));
        }
        let Some(block) = self.shared.state().covering(revision).copied() else {
            return Ok(None);
        };
        let records = self.shared.records(&block)?;
        Ok(records
            .get((revision - block.first) as usize)
            .map(|record| record.chain))
    }

    /// Writes the pending records and the metadata durably, and then makes them visible to readers.
    /// Starts a new volume if the current one is full.
    pub(super) fn store(&mut self) -> Result<(), Error> {
        self.head.sequence += 1;
        self.volume.commit(&self.head, self.options)?;
        self.witness.record(self.head.sequence)?;
        self.buffer.clear();
        self.shared
            .state_mut()
            .publish(&self.head, &mut self.volume);
        if self.volume.blocks.len() >= self.options.volume_blocks
            || self.volume.end.offset >= VOLUME_BYTES_MAX
        {
            defer_if_out_of_descriptors(self.begin_volume())?;
        }
        Ok(())
    }

    /// Writes the index of the current volume (data file), and starts the next volume. The index is
    /// made durable first. If the process crashes before the next volume exists, the whole step is
    /// simply repeated after the restart.
    fn begin_volume(&mut self) -> Result<(), Error> {
        let files = &self.shared.files;
        let number = self.volume.end.volume;
        let postings = self.shared.state().postings.to_vec();
        let index = Index::write(files, number, &self.volume.blocks, postings)?;
        self.volume = Volume::create(files, number + 1, &self.head)?;
        let mut state = self.shared.state_mut();
        state.indexes.push(Arc::new(index));
        state.postings = Default::default();
        state.block_first_revisions.clear();
        Ok(())
    }

    /// Runs `step` unless an earlier operation has failed. If `step` fails, records the error, so
    /// that all later operations fail too.
    pub(super) fn guarded<R>(
        &mut self,
        step: impl FnOnce(&mut Self) -> Result<R, Error>,
    ) -> Result<R, Error> {
        self.shared.check()?;
        step(self).map_err(|error| self.shared.poison(error))
    }
}

/// Turns a "too many open files" error into a warning. Use this for work that follows a commit,
/// such as starting a new history file. That work is retried after the next commit. The commit
/// itself opens no file, so it cannot fail in this way.
fn defer_if_out_of_descriptors(done: Result<(), Error>) -> Result<(), Error> {
    match done {
        Err(Error::Io { source, .. })
            if matches!(
                Errno::from_io_error(&source),
                Some(Errno::MFILE | Errno::NFILE)
            ) =>
        {
            tracing::warn!(%source, "cannot open a history file, because too many files are open; raise the limit (ulimit -n, or LimitNOFILE in the systemd unit)");
            Ok(())
        }
        done => done,
    }
}

/// Sorts a record's index keys and removes duplicates. Fails if a key is longer than
/// `KEY_BYTES_MAX`.
pub(super) fn normalize_keys(record: &mut Record) -> Result<(), Error> {
    if let Some(key) = record.keys.iter().find(|key| key.len() > KEY_BYTES_MAX) {
        let bytes = key.len();
        let revision = record.revision;
        return Err(Error::misuse(format!(
            "cannot store history revision {revision}: its index key of {bytes} bytes exceeds the limit of {KEY_BYTES_MAX}"
        )));
    }
    record.keys.sort_unstable();
    record.keys.dedup();
    Ok(())
}
