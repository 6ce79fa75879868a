//! Keeps backups, and recovers a cluster from a disaster:
//! - `archive` stores backup files in a folder or an S3 bucket.
//! - `rotation` writes a new scheduled backup, and deletes or trims the older ones.
//! - `offline` has the commands that create a new cluster from a backup, or from a surviving
//!   member's data.
//!
//! This crate knows nothing of the server's configuration, listeners or leader, or of when a backup
//! is due.

// The standard print macros panic if the output is closed. Use `berth_conventions::output` instead.
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod archive;
pub mod offline;
pub mod rotation;
