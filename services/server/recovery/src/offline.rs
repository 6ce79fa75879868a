//! Operations on data directories while no server is running. They create a new cluster from a
//! backup, or from one member's directory after the quorum has been lost. The source is only read.
//! The new cluster is written to an empty directory, which only becomes valid once it is complete.
//!
//! This module uses no listeners, actors or running replica. It belongs to the server because it
//! writes the raft log, the history and the ledger, and only the server's crates may combine those.
//! `berthctl snapshot` and `berthctl recover` therefore run `berthd` to do the work.

mod command;

mod archived;

mod restore;

mod force;

mod rebuild;

mod begin;

mod plan;

mod summary;

mod error;

pub(crate) use begin::NewCluster;
pub use begin::{Recovered, RecoveryRequest, empty_ledger_like, recover_ledger};
pub use command::Offline;
pub use error::Error;
pub(crate) use force::force;
pub use force::inspect_survivor;
pub(crate) use plan::Plan;
pub use rebuild::Rebuild;
pub use summary::summary_of;
