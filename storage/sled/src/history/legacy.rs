//! Reads the event history of release 0.1.0, which is stored in a sled database, and copies it into
//! the current history files.

mod format;
#[cfg(test)]
mod tests;

use super::head::Head;
use super::{HistoryWriter, Record};
use crate::database::Database;
use crate::{DatabaseOptions, Error};
use format::Segment;
use std::path::Path;
use uuid::Uuid;

/// How many records are copied per commit when converting the old-format history. That many records
/// take a few MiB.
const COMMIT_RECORDS: usize = 16_384;

/// The history in the format of release 0.1.0, which is a sled database.
#[derive(Debug)]
pub(super) struct Legacy {
    database: Database,
    head: Head,
}

impl HistoryWriter {
    /// Opens the old-format history (release 0.1.0) at `path`, and copies the records that this
    /// history lacks. They are durable on return.
    pub(crate) fn copy_legacy(
        &mut self,
        store: Uuid,
        path: &Path,
        options: DatabaseOptions,
    ) -> Result<(), Error> {
        let legacy = Legacy::open(store, path, options)?;
        if legacy.head.through.revision > self.head.through.revision {
            tracing::info!(path = %path.display(), "copying the history into its new format");
            legacy.copy_to(self)?;
        }
        Ok(())
    }
}

impl Legacy {
    pub(super) fn open(store: Uuid, path: &Path, options: DatabaseOptions) -> Result<Self, Error> {
        let database = Database::open(path, options)?;
        database.check_or_set_owner(store)?;
        Ok(Self {
            head: format::read_head(&database)?,
            database,
        })
    }

    /// Checks that no segment of the old-format history is missing, and returns the history's
    /// metadata.
    pub(super) fn checked_head(&self) -> Result<Head, Error> {
        self.segments().map(|_| self.head.clone())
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
            .check_coverage(stored)
            .map_err(|what| self.database.damaged(what))?;
        Ok(segments)
    }

    /// Copies records from the old-format history to `writer`, skipping those that `writer` already
    /// has. The copy is committed in steps, and each commit leaves a valid history. After a crash,
    /// copying therefore resumes where it stopped.
    fn copy_to(&self, writer: &mut HistoryWriter) -> Result<(), Error> {
        let head = &self.head;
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
        let from = &self.head;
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
}
