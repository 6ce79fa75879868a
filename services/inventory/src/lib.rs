//! What the servers' disks hold, and which of those data a cluster goes on with. berthd, the operator and berthctl share it.
//!
//! Knows nothing of raft's log, the ledger or Kubernetes' API. Only `folder` reads files.

mod choose;
mod disk;
pub mod folder;
pub mod published;
mod summary;

pub use choose::{Candidate, Lineage, Plan, choose};
pub use disk::{Disk, State};
pub use folder::Folder;
pub use summary::Summary;
