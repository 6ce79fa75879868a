//! Support for the event history of release 0.1.0, which is stored in a sled database.
//!
//! At startup, records that exist only in that database are copied into the current history files.
//! After that, each commit is also written to the old database, so that a rollback to release 0.1.0
//! remains possible. [`HistoryWriter::remove_legacy`] deletes the old database once no rollback is
//! needed.

mod format;
#[cfg(test)]
mod tests;

use super::block::BLOCK_BYTES;
use super::head::Head;
use super::{HistoryReader, HistoryWriter, Order, Query, Record, Through};
use crate::database::Database;
use crate::{DatabaseOptions, Error};
use format::{LegacyHead, Segment};
use std::path::Path;
use uuid::Uuid;

/// The most segments (runs of records) that we append to the history of release 0.1.0. That many
/// segments hold 1 GiB of records.
///
/// There are two reasons for a limit. We never delete old records from that database. We also do
/// not index the new segments, so after a rollback, release 0.1.0 must read them all at startup.
const SEGMENTS_MAX: usize = 16_384;
/// How many records are copied per commit when converting the old-format history. That many records
/// take a few MiB.
const COMMIT_RECORDS: usize = 16_384;

/// The history in the format of release 0.1.0, which is a sled database.
#[derive(Debug)]
pub(super) struct Legacy {
    database: Database,
    head: LegacyHead,
    /// The records of the last segment (a run of records that are stored together), if it is not
    /// full yet. Each commit rewrites that segment until it is full.
    open: Vec<Record>,
    open_bytes: usize,
}

impl HistoryWriter {
    /// Opens the old-format history (release 0.1.0) at `path`, and copies its newer records into
    /// this history. From then on, each commit is also written to the old-format history.
    pub(crate) fn attach_legacy(
        &mut self,
        store: Uuid,
        path: &Path,
        options: DatabaseOptions,
    ) -> Result<(), Error> {
        let mut legacy = Legacy::open(store, path, options)?;
        if legacy.head.common.through.revision > self.head.through.revision {
            tracing::info!(path = %path.display(), "copying the history into its new format");
            legacy.copy_to(self)?;
        }
        legacy.catch_up_with(&HistoryReader::new(self.shared.clone()))?;
        self.legacy = Some(legacy);
        Ok(())
    }

    /// Deletes the copy of the history that was kept for a rollback to release 0.1.0, if there is
    /// one. That release can no longer open the data directory afterwards.
    ///
    /// # Errors
    /// Returns an IO error if the files cannot be changed.
    pub fn remove_legacy(&mut self) -> Result<(), Error> {
        let Some(path) = self
            .legacy
            .take()
            .map(|legacy| legacy.database.path().to_owned())
        else {
            return Ok(());
        };
        self.guarded(|_| crate::directory::upgrade_from_format_1(path.parent().unwrap_or(&path)))
    }
}

impl Legacy {
    pub(super) fn open(store: Uuid, path: &Path, options: DatabaseOptions) -> Result<Self, Error> {
        let database = Database::open(path, options)?;
        database.check_or_set_owner(store)?;
        Ok(Self {
            head: LegacyHead::read(&database)?,
            database,
            open: Vec::new(),
            open_bytes: 0,
        })
    }

    /// Checks that no segment of the old-format history is missing, and returns the history's
    /// metadata.
    pub(super) fn checked_head(&self) -> Result<Head, Error> {
        self.segments().map(|_| self.head.common.clone())
    }

    /// Calls `take` with each record from revision `first` on, in order.
    pub(super) fn read<E: From<Error>>(
        &self,
        first: u64,
        mut take: impl FnMut(Record) -> Result<(), E>,
    ) -> Result<(), E> {
        for segment in self
            .segments()?
            .iter()
            .filter(|segment| segment.last >= first)
        {
            let records = segment.read(&self.database)?.into_iter();
            records
                .filter(|record| record.revision >= first)
                .try_for_each(&mut take)?;
        }
        Ok(())
    }

    fn segments(&self) -> Result<Vec<Segment>, Error> {
        let segments = Segment::list(&self.database)?;
        let stored = segments.iter().map(|segment| (segment.first, segment.last));
        self.head
            .common
            .check_coverage(stored)
            .map_err(|what| self.database.damaged(what))?;
        Ok(segments)
    }

    /// Copies records from the old-format history to `writer`, skipping those that `writer` already
    /// has. The copy is committed in steps, and each commit leaves a valid history. After a crash,
    /// copying therefore resumes where it stopped.
    fn copy_to(&self, writer: &mut HistoryWriter) -> Result<(), Error> {
        let head = &self.head.common;
        let segments = self.segments()?;
        if head.floor > writer.head.through.revision + 1 {
            writer.head.through.revision = head.floor - 1;
            writer.head.raise_floor(head.floor);
        }
        let copied = writer.head.through.revision;
        for segment in segments.iter().filter(|segment| segment.last > copied) {
            self.copy_holes(writer);
            let records = segment.read(&self.database)?;
            for record in records.iter().filter(|record| record.revision > copied) {
                writer.volume.push(record);
                writer.head.through.revision = record.revision;
                writer.head.through.chain = record.chain;
            }
            if segment.last - writer.through().revision >= COMMIT_RECORDS as u64 {
                writer.store()?;
            }
        }
        self.copy_holes(writer);
        writer.head.through = head.through;
        writer.store()
    }

    /// Copies the revision ranges that have no records, if they directly follow the newest revision
    /// in `writer`. These are gaps, whose records are missing on this replica, and ranges of
    /// revision numbers that were never used.
    fn copy_holes(&self, writer: &mut HistoryWriter) {
        let from = &self.head.common;
        let to = &mut writer.head;
        loop {
            let first = to.through.revision + 1;
            if let Some(gap) = from
                .gaps
                .iter()
                .find(|gap| (gap.first..=gap.last).contains(&first))
            {
                to.gaps.push(super::Gap { first, ..*gap });
                to.through.revision = gap.last;
                to.through.chain = gap.chain;
            } else if let Some(void) = from
                .voids
                .iter()
                .find(|void| (void.first..=void.last).contains(&first))
            {
                to.voids.push(super::Void { first, ..*void });
                to.through.revision = void.last;
            } else {
                return;
            }
        }
    }

    /// Brings the old-format history up to date, by appending the newer records from `reader` and
    /// committing them.
    ///
    /// Stops at the first revision that `reader` lacks. After a rollback, release 0.1.0 would fetch
    /// the remaining records itself.
    pub(super) fn catch_up_with(&mut self, reader: &HistoryReader) -> Result<(), Error> {
        while self.head.unindexed.len() < SEGMENTS_MAX {
            let next = self.head.common.through.revision + 1;
            let query = Query {
                first_revision: next,
                order: Order::OldestFirst,
                limit: 1024,
                ..Query::default()
            };
            let found = reader.range(&query)?.records.into_iter().zip(next..);
            let records: Vec<_> = found
                .map_while(|(record, due)| (record.revision == due).then_some(record))
                .collect();
            if records.is_empty() {
                break;
            }
            self.append(records)?;
        }
        Ok(())
    }

    fn append(&mut self, records: Vec<Record>) -> Result<(), Error> {
        let mut batch = sled::Batch::default();
        for record in records {
            let index = self
                .head
                .common
                .through
                .index
                .max(record.index.saturating_sub(1));
            self.head.common.through = Through {
                revision: record.revision,
                index,
                chain: record.chain,
            };
            if self.open.is_empty() {
                self.head.unindexed.push(record.revision);
            }
            self.open_bytes += record.body.len();
            self.open.push(record);
            if self.open_bytes >= BLOCK_BYTES {
                Segment::put(&self.database, &mut batch, &std::mem::take(&mut self.open));
                self.open_bytes = 0;
            }
        }
        Segment::put(&self.database, &mut batch, &self.open);
        if self.head.unindexed.len() >= SEGMENTS_MAX {
            tracing::warn!(
                "the copy of the history kept for a rollback to release 0.1.0 is full and is no longer updated; finish the upgrade \
                 (`berthctl version show` says what it is waiting for)"
            );
        }
        self.head.common.sequence += 1;
        self.database.apply(batch, &self.head.encode())?;
        self.database.commit(self.head.common.sequence)
    }
}
