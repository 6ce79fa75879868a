//! The interface of the replicated state machine. To raft, it is something that takes log entries
//! as bytes and returns their effects.

use std::error::Error as StdError;

/// A fatal error of the state machine, such as an entry that it cannot decode or a snapshot with a
/// wrong hash. The process stops.
#[derive(Debug, thiserror::Error)]
#[error("cannot apply the raft log entry or snapshot at index {index} to this server's ledger")]
pub struct Error {
    /// The raft index of the entry or snapshot that caused the error.
    pub index: u64,
    #[source]
    pub source: Box<dyn StdError + Send + Sync>,
}

/// A state machine that raft replicates. It must be deterministic: the same entries must produce
/// the same effects and the same state on every replica.
pub trait StateMachine: Send + 'static {
    /// The result of applying one entry, such as the responses for the proposer and the events for
    /// watchers.
    type Effect: Send + 'static;
    /// A frozen copy of the state, from which a snapshot is encoded. Creating one must take at most
    /// 5 ms, because it blocks the raft thread.
    type Image: Send + 'static;

    /// Applies one committed entry. Must not fail for any entry that this version of the program
    /// can decode.
    fn apply(&mut self, index: u64, data: &[u8]) -> Result<Self::Effect, Error>;

    /// Returns a frozen copy of the state for a snapshot. The copy is encoded later, on another
    /// thread.
    fn freeze(&self) -> Self::Image;

    /// Encodes a frozen state in chunks of at most [`CHUNK_BYTES_MAX`] bytes.
    fn encode(image: Self::Image) -> Box<dyn Iterator<Item = Vec<u8>> + Send>;

    /// Replaces the state with the snapshot whose chunks are given in order. `index` is the
    /// snapshot's log index.
    fn restore(
        &mut self,
        index: u64,
        chunks: &mut dyn Iterator<Item = Vec<u8>>,
    ) -> Result<(), Error>;

    /// Returns a hash of the whole state, which is used to check that replicas agree.
    fn digest(&self) -> [u8; 32];
}

/// The largest allowed snapshot chunk. sled moves very large values into separate files, and never
/// syncs those files. It does so above a quarter of its segment size, so chunks must stay far below
/// that.
pub const CHUNK_BYTES_MAX: usize = 60 * 1024;
