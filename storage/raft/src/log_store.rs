//! The interface to a replica's persistent storage, which holds the raft log, the hard state, the
//! membership and the snapshots.
//!
//! There are three implementations: one on sled in `berth-store`, one in memory in this crate for
//! tests, and the simulated disk in `tests/sim`.

use bytes::Bytes;
use std::error::Error as StdError;

/// A storage error: the disk failed, is full, or holds invalid data. The operation is never
/// retried, and the process stops.
#[derive(Debug, thiserror::Error)]
#[error("{doing} failed")]
pub struct Error {
    /// The operation that failed, for example "append to the log".
    pub doing: &'static str,
    #[source]
    pub source: Box<dyn StdError + Send + Sync>,
}

/// The state that raft must keep across restarts. See "persistent state" in figure 2 of the Raft
/// paper.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HardState {
    /// The latest term that this member has seen.
    pub term: u64,
    /// The member that this replica voted for in the current term, or 0 if it has not voted.
    pub vote: u64,
    /// The highest log index known to be committed. It never exceeds the last index stored on the
    /// same disk.
    pub commit: u64,
}

/// The cluster's voters and learners at some log index. This corresponds to `ConfState` in raft-rs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Membership {
    /// The members that vote in elections and count towards a quorum.
    pub voters: Vec<u64>,
    /// The members that receive the log but do not vote.
    pub learners: Vec<u64>,
    /// The voters of the old configuration during a joint-consensus change. Empty at other times.
    pub voters_outgoing: Vec<u64>,
    /// The outgoing voters that become learners when the joint-consensus change ends.
    pub learners_next: Vec<u64>,
    /// True if raft ends the joint-consensus change automatically.
    pub auto_leave: bool,
}

/// An entry of the raft log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The entry's position in the log. Indexes are consecutive.
    pub index: u64,
    /// The term in which a leader created the entry.
    pub term: u64,
    /// The entry type, numbered as in raft-rs: 0 is a normal entry, and 1 and 2 are membership
    /// changes.
    pub kind: u8,
    pub data: Bytes,
    /// The `context` field of the raft-rs entry. It identifies the request behind a membership
    /// change.
    pub context: Bytes,
}

/// Describes a stored snapshot: the part of the log that it covers, its number of chunks and its
/// checksum.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotMeta {
    /// The index of the last log entry that the snapshot covers.
    pub index: u64,
    /// The term of the last log entry that the snapshot covers.
    pub term: u64,
    /// The cluster's voters and learners as of the snapshot's index.
    pub membership: Membership,
    pub chunks: u32,
    /// The CRC-32C checksum of all chunks, concatenated in order.
    pub crc: u32,
}

/// The stored state that a replica loads when it starts.
#[derive(Clone, Debug, Default)]
pub struct Loaded {
    /// Raft's term, vote and commit index. All are zero if they were never written.
    pub hard_state: HardState,
    /// The cluster's voters and learners. They come from `snapshot` or from the last applied
    /// membership change, whichever is later.
    pub membership: Membership,
    /// The newest complete snapshot.
    pub snapshot: Option<SnapshotMeta>,
    /// The index of the last entry that compaction removed from the log, or 0 if the log was never
    /// compacted.
    pub truncated_index: u64,
    /// The term of the entry at `truncated_index`, or 0 if the log was never compacted.
    pub truncated_term: u64,
    /// The log entries, with consecutive indexes starting at `truncated_index + 1`.
    pub entries: Vec<Entry>,
}

// === impl Loaded ===

impl Loaded {
    /// Returns true if this store has never been part of a cluster. There is no need to check the
    /// hard state (term and vote), because a replica only votes once it has a snapshot.
    pub fn is_empty(&self) -> bool {
        self.snapshot.is_none() && self.entries.is_empty() && self.truncated_index == 0
    }
}

/// A set of changes to the store that is written atomically. After a crash, either all of the batch
/// is on disk or none of it is.
#[derive(Clone, Debug, Default)]
pub struct Batch {
    /// The log entries to append. Any stored entries at or after `entries[0].index` are removed
    /// first.
    pub entries: Vec<Entry>,
    /// Raft's term, vote and commit index, if they need to be written.
    pub hard_state: Option<HardState>,
    /// The new membership, if a membership change was applied.
    pub membership: Option<Membership>,
    /// A snapshot to install as the store's newest one. Its chunks must have been written earlier
    /// with `stage_chunk`. It is installed atomically with the batch's membership and hard state.
    /// If `reset_log` is set, the log is also emptied, and continues after the snapshot's index.
    pub snapshot: Option<InstallSnapshot>,
    /// Removes the log entries up to and including the given `(index, term)`. The amount removed
    /// per batch is limited.
    pub compact_to: Option<(u64, u64)>,
    /// True if the batch must be durable when `write` returns. It is false only when losing the
    /// batch is harmless, such as when only the commit index advanced.
    pub must_sync: bool,
}

/// A request to make a snapshot the store's newest one. Its chunks must have been written already.
#[derive(Clone, Debug)]
pub struct InstallSnapshot {
    /// The snapshot to install. Its chunks were written earlier with `stage_chunk`.
    pub meta: SnapshotMeta,
    /// True if the snapshot came from the leader. The existing log is then discarded.
    pub reset_log: bool,
}

/// A replica's persistent storage for the raft log, the hard state and the snapshots.
pub trait LogStore: Send + 'static {
    /// Loads the stored state. Verifies every checksum, and that the log has no gaps.
    fn load(&mut self) -> Result<Loaded, Error>;

    /// Writes one batch atomically. If `must_sync` is set, the batch is durable when this returns.
    /// Batches are written one at a time, in order.
    fn write(&mut self, batch: &Batch) -> Result<(), Error>;

    /// Writes chunk `number` of the snapshot at `index`, without installing the snapshot. The chunk
    /// is only guaranteed to be durable after the `write` that installs the snapshot.
    ///
    /// The store must keep the chunk, so that an interrupted download can resume. It may drop the
    /// chunk once it is closed, or once a newer snapshot is installed.
    fn stage_chunk(&mut self, index: u64, number: u32, chunk: &[u8]) -> Result<(), Error>;

    /// Reads chunk `number` of the installed snapshot at `index`. Returns an error if a newer
    /// snapshot has replaced it.
    fn read_chunk(&self, index: u64, number: u32) -> Result<Bytes, Error>;

    /// Does one short step of background maintenance, which must not change any readable data.
    /// Returns true if there is more to do. The driver normally calls this once a second. If it
    /// returns true, the driver calls it again almost immediately.
    fn tidy(&mut self) -> Result<bool, Error> {
        Ok(false)
    }
}
