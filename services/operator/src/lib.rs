//! Follows Kubernetes and tells Berth what it sees: nodes, pods, namespaces, workloads, NetworkPolicies, Services.
//!
//! It also applies Berth's custom resources, can be the cluster's certificate authority, and gets a node its certificate.
//! Knows nothing of which addresses are free: it says what is, and the servers draw the conclusions.
//! It is the only crate that speaks Kubernetes' API. Read `OVERVIEW.md` for who leads, and for what is told when
//! something breaks.

// std's macros panic when their reader goes away: see berth_conventions::output.
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod arguments;
pub mod cluster;
pub mod credentials;
pub mod data_path;
pub mod node;
pub mod remaining_enis;
pub mod resources;
pub mod run;

mod error;
pub use error::{Error, chain};

// The pure parts that the simulation runs.
pub use known::Known;
pub use objects::{NetworkPolicy, Object, Pod};

mod cache;
mod certificates;
mod clock;
mod election;
mod events;
mod failure;
mod feed;
mod files;
mod follower;
mod former_holders;
mod health;
mod known;
mod lease;
mod network;
mod objects;
mod pauses;
mod runner;
mod scheduling;
mod servers;
mod subnets;
mod webhooks;
