//! The node's one connection to the cluster: it forwards what CNI shims ask, speaks for the node for a time, keeps DELs while the
//! servers are away, and silences addresses that may have gone to another node.
//!
//! Knows nothing of Kubernetes, of clouds, or of which addresses are free: the servers decide, the kernel enforces. Read `OVERVIEW.md`
//! first. The modules stand in the order in which a request meets them.

// std's macros panic when their reader goes away: see berth_client::output.
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod arguments;
pub use arguments::Arguments;

mod start;
pub use start::{Error, run};

mod agent;

mod socket;

mod service;

mod refusal;

mod underway;

mod allocations;

mod lent;

mod releases;

mod spool;

mod journal;

mod delivery;

mod session;

mod boots;

mod keeper;

mod living;

mod report;

mod links;

mod link_records;

mod eni_config;

mod fence;

mod sandbox;

mod sandboxes;

mod differences;

mod doubted;

mod neighbour;

mod vacant;

mod metrics;

mod clock;
