//! Replicates any [`StateMachine`](state_machine::StateMachine) with the raft-rs library.
//!
//! This crate knows nothing of addresses, gRPC, sled or actors. The replica itself does no IO and
//! reads no clock: it takes inputs and returns outputs. The `driver` module does the IO for it in
//! production, and `tests/sim` drives the same replica in simulation. Read this crate's
//! `OVERVIEW.md` first.

pub mod log_store;
pub mod state_machine;
pub mod transport;

pub mod options;
pub mod status;

pub mod start;

pub mod replica;

pub mod driver;

pub mod memory;

#[cfg(feature = "testkit")]
pub mod counter;
