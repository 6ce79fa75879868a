//! Reads a history in whichever format it has, without converting it. A disaster recovery reads the
//! old data directory this way, because that directory's disk may be too full for a conversion.

use super::head::Head;
use super::legacy::Legacy;
use super::{Gap, HistoryReader, Order, Query, Record, Through, open_for};
use crate::{DatabaseOptions, Error};
use std::path::Path;
use uuid::Uuid;

/// A history opened for reading, either in the current format or in that of release 0.1.0.
#[derive(Debug)]
pub struct HistorySource {
    head: Head,
    records: Records,
}

#[derive(Debug)]
enum Records {
    Files(HistoryReader),
    Legacy(Box<Legacy>),
}

impl HistorySource {
    pub(crate) fn files(store: Uuid, path: &Path, options: DatabaseOptions) -> Result<Self, Error> {
        let (writer, reader) = open_for(store, path, options)?;
        Ok(Self {
            head: writer.head,
            records: Records::Files(reader),
        })
    }

    pub(crate) fn legacy(
        store: Uuid,
        path: &Path,
        options: DatabaseOptions,
    ) -> Result<Self, Error> {
        let legacy = Legacy::open(store, path, options)?;
        Ok(Self {
            head: legacy.checked_head()?,
            records: Records::Legacy(Box::new(legacy)),
        })
    }

    /// Returns the position up to which the history is durable.
    pub fn through(&self) -> Through {
        self.head.through
    }

    /// Returns the oldest revision that is still kept. Older records have been deleted.
    pub fn floor(&self) -> u64 {
        self.head.floor
    }

    /// Returns the revision ranges that are missing from the history.
    pub fn gaps(&self) -> &[Gap] {
        &self.head.gaps
    }

    /// Calls `take` with each record from revision `first` on, in order.
    ///
    /// # Errors
    /// Returns `Damaged` if the history is corrupt, an IO error, or the first error of `take`.
    pub fn read<E: From<Error>>(
        &self,
        first: u64,
        mut take: impl FnMut(Record) -> Result<(), E>,
    ) -> Result<(), E> {
        let reader = match &self.records {
            Records::Files(reader) => reader,
            Records::Legacy(legacy) => return legacy.read(first.max(self.floor()), take),
        };
        let mut next = Some(first);
        while let Some(first_revision) = next {
            let page = reader.range(&Query {
                first_revision,
                order: Order::OldestFirst,
                limit: 1024,
                ..Query::default()
            })?;
            page.records.into_iter().try_for_each(&mut take)?;
            next = page.next;
        }
        Ok(())
    }
}
