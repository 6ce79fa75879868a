//! The backup file format. A running replica writes its ledger and its event history into a backup.
//! Reading a backup verifies both of them in full.
//!
//! This module does not decide where a backup is stored, or what is done with one after it has been
//! read.

mod contents;
pub mod copy;
mod error;
mod maker;
mod outline;
mod reader;
mod trim;

pub(crate) use contents::Contents;
pub use contents::{VSwitchSummary, format_timestamp, vswitches};
pub use error::Error;
pub use maker::{BackupPiece, Source, frames, frames_without_history};
pub use outline::Outline;
pub use reader::{Backup, History, read, verify, verify_checksums};
pub use trim::LedgerPart;
