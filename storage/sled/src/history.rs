//! The history store. It keeps records in revision order, compressed in blocks inside append-only
//! files, and finds them by opaque index keys.
//!
//! It does not interpret records: their bodies and keys are bytes, and their chain hashes are only
//! compared. One thread writes ([`HistoryWriter`]), and any thread may read ([`HistoryReader`]).
//! `OVERVIEW.md` describes the file format and the reasons for it.

mod block;
mod blocks_read;
mod files;
mod head;
mod import;
mod index;
mod legacy;
mod open;
mod postings;
mod reader;
mod retention;
mod scan;
mod source;
mod state;
mod volume;
mod writer;

use crate::{DatabaseOptions, Error};
use bytes::Bytes;
use std::path::Path;
use uuid::Uuid;

pub use blocks_read::blocks_read;
pub(crate) use open::{create_for, open_for};
pub use reader::HistoryReader;
pub use scan::{Scan, Term};
pub use source::HistorySource;
pub use writer::HistoryWriter;

/// The maximum length of a record's index key.
pub const KEY_BYTES_MAX: usize = 300;

/// The most records that one page of query results may hold.
pub const PAGE_RECORDS_MAX: usize = 10_000;

/// A page of query results ends once its record bodies reach this size, so that no query can use up
/// all memory.
pub const PAGE_BYTES_MAX: usize = 4 << 20;

/// One record of the history. It holds the events of one revision of the ledger (Berth's replicated
/// state), as opaque bytes. It also has the metadata that the store needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The record's sequence number. Revisions start at 1 and are consecutive, unless some are
    /// explicitly skipped.
    pub revision: u64,
    /// The index of the raft entry that produced this record. Several records may share an index,
    /// and it never decreases.
    pub index: u64,
    /// The record's time, from the wall clock that is replicated through raft, in milliseconds
    /// since 1970.
    pub wall_ms: u64,
    /// The running hash of the history up to and including this record.
    pub chain: [u8; 32],
    /// The index keys by which queries find this record, each at most [`KEY_BYTES_MAX`] bytes long.
    /// The store sorts them and removes duplicates.
    pub keys: Vec<Vec<u8>>,
    /// The record's content, which the store does not interpret.
    pub body: Bytes,
}

/// The position up to which the history is durable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Through {
    /// The newest durable revision, or 0 if the history is empty.
    pub revision: u64,
    /// The raft index up to which all records are durable. The raft log may be compacted up to this
    /// index.
    pub index: u64,
    /// The running hash of the history up to and including `revision`.
    pub chain: [u8; 32],
}

/// The order in which a query returns its records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Order {
    /// In ascending order of revision.
    OldestFirst,
    /// In descending order of revision.
    #[default]
    NewestFirst,
}

/// The bounds, order and limit of a history query. All bounds are inclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Query {
    pub first_revision: u64,
    /// The highest revision to return.
    pub last_revision: u64,
    /// The earliest record time to return, in milliseconds since 1970.
    pub first_wall_ms: u64,
    /// The latest record time to return, in milliseconds since 1970.
    pub last_wall_ms: u64,
    /// Whether the oldest or the newest records are returned first.
    pub order: Order,
    /// The most records to return. Values above [`PAGE_RECORDS_MAX`] are capped.
    pub limit: usize,
}

/// One page of a history query's results.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// The matching records, in the requested order.
    pub records: Vec<Record>,
    /// The revision at which the next page starts, or `None` if the results are complete. Pass it
    /// as the next query's `first_revision` (oldest first) or `last_revision` (newest first).
    pub next: Option<u64>,
}

/// A range of revisions whose records this replica lacks, because it caught up from a snapshot
/// instead of applying them. [`HistoryWriter::jump_to_snapshot`] creates a gap, and
/// [`HistoryWriter::import`] fills it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gap {
    /// The first missing revision.
    pub first: u64,
    /// The last missing revision.
    pub last: u64,
    /// The history's running hash at revision `last`. The last record imported into the gap must
    /// have this hash.
    pub chain: [u8; 32],
}

/// A range of revision numbers that were skipped and never used. A disaster recovery skips
/// revisions, for example. This differs from a [`Gap`], whose records exist but are missing on this
/// replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Void {
    /// The first revision number that was skipped.
    pub first: u64,
    pub last: u64,
}

// === impl Query ===

impl Default for Query {
    /// Returns a query for all records, newest first, with 100 records per page.
    fn default() -> Self {
        Self {
            first_revision: 0,
            last_revision: u64::MAX,
            first_wall_ms: 0,
            last_wall_ms: u64::MAX,
            order: Order::NewestFirst,
            limit: 100,
        }
    }
}

/// Creates an empty, standalone history at `path`, durable on return. A replica's history is
/// created by [`crate::Directory`] instead.
///
/// # Errors
/// Returns an IO error if the files cannot be written.
pub fn create(path: &Path) -> Result<(), Error> {
    create_for(Uuid::nil(), path)
}

/// Opens a history that was created by [`create`].
///
/// # Errors
/// Returns `Damaged` if the history is corrupt, or an IO error.
pub fn open(
    path: &Path,
    options: DatabaseOptions,
) -> Result<(HistoryWriter, HistoryReader), Error> {
    open_for(Uuid::nil(), path, options)
}
