//! The streams that the nodes' agents watch: routes, NetworkPolicies, Services, and queries for
//! their flows (recorded connections).
//!
//! These streams never change the ledger. This crate knows nothing of how addresses are chosen, or
//! of listeners.

// Forbid `println!` and `eprintln!`, which panic if their output pipe is closed. Use
// berth_conventions::output instead.
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod flows;
pub mod network;
pub mod network_policy;
pub mod services;
