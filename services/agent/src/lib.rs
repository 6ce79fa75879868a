//! The node's agent: it answers the CNI plugin, keeps the node's session and its pods' links, routes to other nodes' pods, and fences
//! addresses that may have moved to another node.
//!
//! Knows nothing of Kubernetes, of clouds, or of which addresses are free: the servers decide, the kernel enforces. Read `OVERVIEW.md`
//! first.

// std's macros panic when their reader goes away: see berth_conventions::output.
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod arguments;
pub use arguments::Arguments;

mod start;
pub use start::{Error, run};

// The pure parts that the simulation runs.
pub use cluster::mirror::Mirror;
pub use keepalive::report::Survey;
pub use pods::attachments::Attachments;
pub use pods::record::{Allocation, Key};
pub use session::ledger::advance;

mod cleanup;
mod cni;
mod metrics;

// Tasks that combine several parts.
mod delivery;
mod fencing;
mod keepalive;
mod scan;
mod terway;

// What the agent keeps in the kernel, and the runner that paces it.
mod features;
mod runner;

// The parts.
mod cluster;
mod kernel;
mod pods;
mod session;
mod watch;

mod clock;
mod journal;
mod mutex;
mod refusal;
mod state_dir;

#[cfg(feature = "planted")]
pub mod planted;
