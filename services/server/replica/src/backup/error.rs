//! The errors for which a backup file is rejected.

use crate::codec;
use crate::machine::RestoreError;
use berth_domain::invariant::Violation;
use std::io;
use std::path::PathBuf;

/// The reason why a backup file was rejected. Such a file is never used, not even in part.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The backup file could not be opened.
    #[error("cannot open the backup {}", path.display())]
    Open {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// The file is not a backup, or is truncated or damaged.
    #[error(transparent)]
    File(#[from] berth_disks::backup_frames::Error),
    /// A frame has a valid checksum, but this version of the program cannot decode its payload.
    #[error(
        "this version of berthd cannot parse the backup's record at byte {at} (use the version that made the backup, or another backup)"
    )]
    Frame {
        /// The byte offset at which the frame begins.
        at: u64,
        #[source]
        source: codec::Error,
    },
    #[error(
        "the backup's ledger, the address database, cannot be loaded (use the berthd version that made the backup, or another backup)"
    )]
    Ledger(#[from] RestoreError),
    #[error("the backup's history failed verification (use another backup)")]
    History(#[source] Violation),
    /// The backup's history does not cover the range of revisions that its header states.
    #[error(
        "the backup is inconsistent: its history covers revisions {first} to {last}, but its header lists {expected_first} to \
         {expected_last}; use another backup"
    )]
    HistoryBounds {
        /// The first revision found in the history.
        first: u64,
        /// The last revision found in the history.
        last: u64,
        /// The first revision according to the header.
        expected_first: u64,
        /// The last revision according to the header.
        expected_last: u64,
    },
    /// The backup's header, ledger and history do not describe the same state.
    #[error("the backup is inconsistent: {0}; use another backup")]
    Contradiction(&'static str),
}

// === impl Error ===

impl Error {
    /// Returns the error for a frame at offset `at` whose payload is not a valid protobuf message
    /// of the expected type.
    pub(super) fn frame(at: u64, _: prost::DecodeError) -> Self {
        Self::Frame {
            at,
            source: codec::Error::Message,
        }
    }
}
