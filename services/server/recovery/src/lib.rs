//! Stores backups, and implements the offline commands that create a new cluster from a backup or
//! from a surviving member's data.
//!
//! This crate knows nothing of a running server.

// The standard print macros panic if the output is closed. Use `berth_conventions::output` instead.
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod archive;
pub mod offline;
pub mod rotation;
