//! The backup file. A running replica writes its ledger and history into it; the reader verifies everything.
//!
//! Knows nothing of where the file lies on its maker's side, and of what is done with one that was read.

mod contents;
pub mod copy;
mod error;
mod frame;
mod maker;
mod reader;
mod trim;

pub(crate) use contents::Contents;
pub use contents::{VSwitchSummary, moment, vswitches};
pub use error::Error;
pub use maker::{Frames, Source, frames};
pub use reader::{Backup, History, check_sums, read, verify};
pub use trim::LedgerPart;
