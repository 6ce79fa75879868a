//! The server logic behind the API: admission of requests, node registration, agent sessions and
//! reads of the ledger. The [`engine`] module assembles these parts with raft and the allocator's
//! actors.
//!
//! This crate knows nothing of gRPC or listeners.

// Forbid `println!` and `eprintln!`, which panic if their output pipe is closed. Use
// berth_conventions::output instead.
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod auditor;
pub mod caller_version;
pub mod claim_changes;
pub mod egress;
pub mod engine;
pub mod guard;
pub mod named_addresses;
pub mod old_claims;
pub mod outside;
pub mod refusals;
pub mod registration;
pub mod reservation_expiry;
pub mod scheduling;
pub mod sessions;
pub mod terway;
pub mod trouble;
pub mod upgrade;
pub mod wall_clock;

mod admission;
mod backend;
mod cloud;
mod disk;
mod dispatch;
mod reads;
mod stale_backups;
mod stuck_disks;

pub use admission::{Clearance, DefinitionKey, Requester, in_use, return_command};
pub use backend::Backend;
pub use cloud::NoAnswer;
pub use disk::Disk;
pub use reads::Reads;
pub use stale_backups::StaleBackups;
pub use stuck_disks::StuckDisks;
