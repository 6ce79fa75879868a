//! The errors of the offline commands. None of them leaves the existing data changed.

use berth_domain::id::Revision;
use berth_domain::outcome::Refusal;
use berth_raft::{log_store, start, state_machine};
use berthd_replica::backup;
use std::io;
use std::path::PathBuf;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Backup(#[from] backup::Error),
    /// The source or the target data directory could not be opened, read or written.
    #[error(transparent)]
    Store(#[from] berth_store::Error),
    /// The new cluster's raft log could not be created.
    #[error("cannot create the new cluster's raft log in the --into directory")]
    Log(#[from] start::Error),
    /// The raft log in the source directory could not be read.
    #[error("cannot read the member's raft log (fix the cause, or use another member's directory)")]
    Read(#[from] log_store::Error),
    /// An entry or the snapshot in the source's raft log could not be applied.
    #[error(
        "this version of berthd cannot replay the member's raft log (use the version that the member ran, or another member's directory)"
    )]
    Apply(#[from] state_machine::Error),
    /// Replaying the source's raft log gives a different hash from the one stored in its history.
    /// The log and the history therefore do not belong to the same ledger.
    #[error(
        "the data directory is damaged: its raft log and its history differ at revision {revision}; use another member's directory"
    )]
    Contradiction { revision: Revision },
    /// The history in the source directory is missing some revisions, and they cannot be recreated
    /// from its raft log.
    #[error(
        "the member's history is missing revisions {first} to {last}, which it had not yet fetched; use another member's directory, or \
         pass --without-history to continue without those history entries (current addresses and claims are not affected)"
    )]
    Gap {
        /// The first revision that is missing from the history.
        first: u64,
        last: u64,
    },
    /// The source directory belongs to a member that never received a snapshot, so it has no
    /// ledger.
    #[error("the data directory {} belongs to a member that never received the cluster's data; use another member's directory", path.display())]
    Nothing { path: PathBuf },
    /// The ledger refused the recovery command.
    #[error("cannot create the new cluster")]
    Refused(#[source] Refusal),
    /// The target directory is not empty.
    #[error("the directory {} is not empty (it contains {found}); pass an empty or new directory to --into", path.display())]
    NotEmpty {
        path: PathBuf,
        /// The name of one file or folder that was found in the directory.
        found: String,
    },
    /// The target directory could not be listed.
    #[error("cannot read the directory {}", path.display())]
    Directory {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// The value of `--confirm` is not the id of the cluster in the source directory.
    #[error(
        "--confirm {given:?} does not match the id of the cluster in this data directory, {cluster:?}; pass that id to confirm that you \
         are abandoning this cluster"
    )]
    Unconfirmed {
        given: String,
        /// The id of the cluster in the source directory, which `--confirm` must match.
        cluster: String,
    },
    /// The backup file is read twice: once to verify it, and once to copy its history. It changed
    /// in between.
    #[error(
        "the backup file changed while it was being read (from revision {before} to {after}); run the command again"
    )]
    Changed {
        /// The backup's revision when it was verified.
        before: Revision,
        /// The last revision of the history when it was copied.
        after: Revision,
    },
    #[error("option {option}: {reason}")]
    Option {
        option: &'static str,
        reason: String,
    },
}
