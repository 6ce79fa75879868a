//! A replica's on-disk storage: the raft log and snapshots in sled, and the event history in plain
//! files.
//!
//! This crate knows nothing of addresses, raft's rules or the meaning of events. Log entries,
//! snapshot chunks, history records and their index keys are opaque bytes here. It uses no network
//! and no async code, and every call blocks its thread. It is the only crate that uses sled. Read
//! this crate's `OVERVIEW.md` first.

pub mod background;
mod checksum;
mod database;
pub mod directory;
mod encoding;
mod error;
pub mod history;
pub mod log;
mod upgrade;

pub use self::log::SledLog;
pub use database::DatabaseOptions;
pub use directory::Directory;
pub use error::Error;
