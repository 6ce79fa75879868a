//! The streams that nodes watch: routes, NetworkPolicies, Services, and queries for their flows.
//!
//! They only read. Knows nothing of how addresses are chosen, or of listeners.

// std's macros panic when their reader goes away: see berth_conventions::output.
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod flows;
pub mod network;
pub mod network_policy;
pub mod services;
