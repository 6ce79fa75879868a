//! Adapts the ledger to raft's state machine interface. It takes encoded log entries, and returns
//! the commands' answers and event groups.

mod apply;
mod decoding;

pub(crate) use apply::RestoreError;
pub(crate) use apply::ledger_from_chunks;
pub use apply::{Effect, LedgerMachine, Restored};
pub use berth_raft::status::Status as ReplicaStatus;

/// A handle to the running raft replica whose state machine is the ledger.
pub type Handle = berth_raft::driver::handle::Handle<LedgerMachine>;
