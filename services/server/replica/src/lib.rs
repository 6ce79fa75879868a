//! One replica of the ledger: commands go through the [`journal`] into raft, the [`machine`] applies them, and the [`history`]
//! keeps their events. It also has the requests and failures that all of the server shares.
//!
//! Knows nothing of how addresses are chosen, or of Kubernetes.

// std's macros panic when their reader goes away: see berth_conventions::output.
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod backup;
pub mod codec;
pub mod definition;
pub mod failure;
pub mod feed;
pub mod history;
pub mod journal;
pub mod machine;
pub mod planted;
pub mod request;
pub mod spans;
pub mod status;
pub mod ticker;
pub mod versions;

#[cfg(any(test, feature = "samples"))]
pub mod samples;
