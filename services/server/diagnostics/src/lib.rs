//! What only observes: findings, forecasts, maps and search.
//!
//! Knows nothing of gRPC calls, or of how to change the ledger.

// std's macros panic when their reader goes away: see berth_conventions::output.
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod audit;
mod cache;
mod claims;
mod cloud;
mod declared;
pub mod egress;
pub mod finding;
pub mod gateways;
pub mod leader;
pub mod lists;
pub mod mismatches;
pub mod moving;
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
