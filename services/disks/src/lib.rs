//! Describes the data on the servers' disks, and chooses which data a cluster continues with after
//! a disaster. berthd, the operator and berthctl all use this crate.
//!
//! It knows nothing of the raft log, the ledger or the Kubernetes API. Only the `folder` module
//! accesses files.

mod backup_contents;
pub mod backup_frames;
mod choose;
mod disk;
pub mod folder;
pub mod published;
mod summary;

pub use backup_contents::BackupContents;
pub use choose::{Candidate, Lineage, Plan, choose, latest};
pub use disk::{Disk, State};
pub use folder::Folder;
pub use summary::Summary;
