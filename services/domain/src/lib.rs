//! The ledger: a deterministic state machine that records which pod, node or claim has each
//! address, and why.
//!
//! It takes commands, and returns their outcomes and the events for the history. The same commands
//! produce the same bytes on every replica. This crate knows nothing of clocks, threads, disks,
//! networks, Raft, gRPC or Kubernetes. Read `OVERVIEW.md` in the crate's folder first.

pub mod apply;
pub mod capacity;
pub mod choose;
pub mod command;
pub mod event;
pub mod id;
pub mod invariant;
pub mod ledger;
mod legacy;
pub mod lending;
pub mod merge;
pub mod outcome;
pub mod plan;
pub mod planted;
pub mod pod_networking;
mod reference;
pub mod repair;
pub mod row;
pub mod stored;
pub mod version;
pub mod workload;

pub use berth_address as address;
pub use ledger::{CLOCKS_DIFFER_MS, Ledger};
