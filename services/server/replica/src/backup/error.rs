//! The reasons to reject a backup file.

use crate::codec;
use crate::machine::RestoreError;
use berth_domain::invariant::Violation;
use std::io;
use std::path::PathBuf;

/// Nothing is done with a file that has one of these.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// It cannot be opened.
    #[error("cannot open the backup {}", path.display())]
    Open {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// The disk.
    #[error("cannot read the backup file")]
    Read(#[source] io::Error),
    /// It begins with something else.
    #[error(
        "the file is not a Berth backup; use a scheduled backup, or a file made by `berthctl snapshot save`"
    )]
    NotABackup,
    /// It ends too early.
    #[error(
        "the backup is truncated at byte {at}: it was not saved or copied completely; use another copy"
    )]
    Truncated {
        /// Where it ends.
        at: u64,
    },
    /// A frame is not what was written.
    #[error("the backup is damaged at byte {at}: {what}; use another copy")]
    Damaged {
        /// Where the frame begins.
        at: u64,
        /// What does not fit.
        what: &'static str,
    },
    /// Its digest is not that of its bytes.
    #[error(
        "the backup is damaged: its contents do not match its final checksum; use another copy"
    )]
    Digest,
    /// A frame that this version cannot read.
    #[error(
        "this version of berthd cannot parse the backup's record at byte {at} (use the version that made the backup, or another backup)"
    )]
    Frame {
        /// Where it begins.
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
    /// Its history begins or ends elsewhere than it says.
    #[error(
        "the backup is inconsistent: its history covers revisions {first} to {last}, but its header lists {expected_first} to \
         {expected_last}; use another backup"
    )]
    HistoryBounds {
        /// Where it begins.
        first: u64,
        /// Where it ends.
        last: u64,
        /// Where it should begin.
        expected_first: u64,
        /// Where it should end.
        expected_last: u64,
    },
    /// Its parts are not of one moment.
    #[error("the backup is inconsistent: {0}; use another backup")]
    Contradiction(&'static str),
}

// === impl Error ===

impl Error {
    /// A message that is not of the kind that its frame says.
    pub(super) fn frame(at: u64, _: prost::DecodeError) -> Self {
        Self::Frame {
            at,
            source: codec::Error::Message,
        }
    }
}
