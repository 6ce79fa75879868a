//! Where backups are kept, and the offline commands that create a cluster from one or from a surviving member.
//!
//! Knows nothing of a running server.

// std's macros panic when their reader goes away: see berth_conventions::output.
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod archive;
pub mod offline;
