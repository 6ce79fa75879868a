//! One replica of the ledger, which is the replicated record of all addresses and their owners.
//!
//! The [`journal`] proposes commands to raft, the [`machine`] applies them to the ledger, and the
//! [`history`] stores the resulting events. The crate also defines the request and failure types
//! that the whole server shares.
//!
//! It knows nothing of how addresses are chosen, or of Kubernetes.

// The standard print macros panic if the output is closed. Use `berth_conventions::output` instead.
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod backup;
pub mod codec;
pub mod costs;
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
