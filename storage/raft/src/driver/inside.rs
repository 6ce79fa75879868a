//! The reports that the log thread and the snapshot threads send to the raft thread.

use crate::log_store;
use crate::log_store::SnapshotMeta;
use bytes::Bytes;

/// A report to the raft thread from the log thread or from a snapshot thread.
pub(crate) enum ThreadReport {
    /// The batch with this number has been written, and so have all earlier batches. `sync_micros`
    /// is how long the write took, or `None` if it needed no sync.
    Persisted {
        number: u64,
        sync_micros: Option<u64>,
    },
    /// An operation on the log store failed.
    StoreFailed(log_store::Error),
    /// A snapshot of the local state machine has been encoded, and its chunks are in the store,
    /// ready to be installed. `micros` is how long that took.
    SnapshotTaken { meta: SnapshotMeta, micros: u64 },
    /// A snapshot from another member has been downloaded and verified, and its chunks are in the
    /// store, ready to be installed.
    SnapshotArrived {
        meta: SnapshotMeta,
        chunks: Vec<Bytes>,
    },
    /// The download of the snapshot at `index` failed.
    SnapshotFailed { index: u64 },
}
