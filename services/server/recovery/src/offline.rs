//! Works on data directories while no server runs. It creates a new cluster from a backup, or from one member's directory when
//! the quorum is lost.
//!
//! Knows nothing of listeners, actors or a running replica. It is here and not in `berthctl`, because it writes raft's log, the
//! history and the ledger, and this crate is the only one that may join these; `berthctl snapshot` and `berthctl recover` run
//! this program for it. A source is only read; what is made is made in an empty directory, and counts when it is whole.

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
pub use begin::{Recovered, RecoveryRequest, founding, recover_ledger};
pub use command::Offline;
pub use error::Error;
pub(crate) use force::force;
pub use force::survivor;
pub(crate) use plan::Plan;
pub use rebuild::Rebuild;
pub use summary::summary_of;
