//! The agent that runs on every node. It serves the CNI plugin, and renews the node's session with
//! the servers. It maintains the pods' interfaces and the routes to pods on other nodes. It also
//! fences (blocks) addresses that may have moved to another node.
//!
//! The agent knows nothing of Kubernetes, of clouds, or of which addresses are free. The servers
//! deal with all of those, and the agent configures the kernel to enforce their decisions. Read
//! `OVERVIEW.md` first.

// The standard print macros panic if the output pipe is closed. See berth_conventions::output.
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod arguments;
pub use arguments::Arguments;

mod start;
pub use start::{Error, run};

// These types do no I/O, and are exported so that the cluster simulation can run them.
pub use cluster::mirror::Mirror;
pub use keepalive::report::Survey;
pub use pods::attachments::Attachments;
pub use pods::record::{Allocation, Key};
pub use session::ledger::advance;

mod cleanup;
mod cni;
mod metrics;

// Background tasks that use several of the shared components below.
mod delivery;
mod fencing;
mod keepalive;
mod scan;
mod terway;

// `features` has one module for each kind of kernel state that the agent maintains. `runner`
// schedules their periodic repairs.
mod features;
mod runner;

// The components that the tasks share.
mod cluster;
mod kernel;
mod pods;
mod session;
mod watch;

mod clock;
mod journal;
mod refusal;
mod state_dir;

#[cfg(feature = "planted")]
pub mod planted;
