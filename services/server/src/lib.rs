//! The server's program: configuration, listeners and metrics around the crates in this folder. Read `OVERVIEW.md` first.
//!
//! Knows nothing of Kubernetes' API, which the operator reads for it, or of the nodes' data path.

// std's macros panic when their reader goes away: see berth_conventions::output.
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod config;
pub mod metrics;
pub mod serve;
