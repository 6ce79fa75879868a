//! Read-only diagnostics: findings (the problems that `berthctl check` reports), forecasts of
//! subnet usage, address maps and search.
//!
//! This crate knows nothing of gRPC calls, or of how to change the ledger.

// Forbid `println!` and `eprintln!`, which panic if their output pipe is closed. Use
// berth_conventions::output instead.
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod audit;
mod cache;
mod claims;
mod cloud;
mod declared;
pub mod early_pods;
pub mod egress;
pub mod finding;
pub mod gateways;
pub mod leader;
pub mod lists;
pub mod mismatches;
pub mod moving;
mod named;
mod objects;
pub mod outside;
pub mod overlaps;
mod pod_network;
pub mod preflight;
pub mod usage;
pub mod workloads;

mod agents;
mod departures;
mod operator;
mod recovery;
mod rollouts;
mod side_effects;
