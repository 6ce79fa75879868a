//! The server program `berthd`. This crate adds the configuration, the listeners and the metrics to
//! the other crates in this folder. Read `OVERVIEW.md` first.
//!
//! It knows nothing of the Kubernetes API, which the operator reads on its behalf, or of the nodes'
//! data path.

// The standard print macros panic if the output is closed. Use `berth_conventions::output` instead.
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod config;
pub mod metrics;
pub mod serve;
