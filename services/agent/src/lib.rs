//! The node's one connection to the cluster: it forwards what CNI shims ask, speaks for the node for a time, keeps DELs while the
//! servers are away, and silences addresses that may have gone to another node.
//!
//! Knows nothing of Kubernetes, of clouds, or of which addresses are free: the servers decide, the kernel enforces. Read `OVERVIEW.md`
//! first.

// std's macros panic when their reader goes away: see berth_client::output.
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod arguments;
pub use arguments::Arguments;

mod start;
pub use start::{Error, run};

mod agent;

mod cni;

mod session;

mod pods;

mod kernel;

mod journal;

mod refusal;

mod metrics;

mod clock;
