//! Watches Kubernetes and reports its nodes, pods, namespaces, workloads, NetworkPolicies and
//! Services to Berth's servers.
//!
//! The operator also applies Berth's custom resources, can act as the cluster's certificate
//! authority, and requests each node's certificate. It knows nothing of which addresses are free:
//! it only reports the state of Kubernetes, and the servers make the decisions. The servers and
//! agents never call the Kubernetes API themselves. `OVERVIEW.md` explains leader election and what
//! is reported after a failure.

// `println!` and `eprintln!` panic if their pipe is closed. Use `berth_conventions::output`
// instead.
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod arguments;
pub mod cluster;
pub mod credentials;
pub mod node;
pub mod remaining_enis;
pub mod resources;
pub mod run;
pub mod uninstall;

mod error;
pub use berth_client::chain;
pub use error::Error;

// These parts do no I/O. They are exported so that the deterministic simulation can run them.
pub use known::KnownObjects;
pub use objects::{CronJob, DaemonSet, Deployment, Job, Rollout, StatefulSet};
pub use objects::{Namespace, NetworkPolicy, Node, Object, Pod};

mod blocking_webhooks;
mod cache;
mod certificates;
mod clock;
mod early_pods;
mod election;
mod events;
mod failure;
mod feed;
mod follower;
mod former_holders;
mod guard_records;
mod health;
mod key;
mod known;
mod lease;
mod network;
mod objects;
mod own_files;
mod owned;
mod pauses;
mod runner;
mod scheduling;
mod servers;
mod subnets;
mod terms;
mod version_guard;
