//! The actors that choose pods' addresses. They run only on the leader.
//!
//! * Each node has an [`eni_manager`], which serves the ADDs and DELs of the node's pods. It also
//!   manages the node's ENIs and warm (pre-allocated) addresses.
//! * Each vSwitch has an [`ip_allocator`], which hands out the vSwitch's free addresses.
//! * The [`cloud`] actor makes the cloud API calls that change ENIs.
//! * The [`router`] starts the other actors, and passes requests to them.
//!
//! Actors only propose an address. The ledger checks each proposal, and rejects it if the address
//! is taken. This crate knows nothing of gRPC or disks.

// Forbid `println!` and `eprintln!`, which panic if the output pipe is closed. See
// `berth_conventions::output`.
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod capacity;
pub mod claims;
pub mod cloud;
pub mod eni_manager;
pub mod eni_model;
pub mod hand_over;
pub mod holder;
mod imported;
pub mod ip_allocator;
pub mod machine;
pub mod out_of_range;
pub mod periods;
pub mod release_policy;
pub mod request;
pub mod router;
pub mod sessions;
pub mod term;
