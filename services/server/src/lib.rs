//! The replicated server: the only place where everything meets.
//!
//! Knows nothing of Kubernetes' API, CNI or the network's data path.
//! The modules stand in layers, the lowest last, and import downwards only; read `OVERVIEW.md` first.

// std's macros panic when their reader goes away: see berth_client::output.
#![warn(clippy::print_stdout, clippy::print_stderr)]

// The process.
pub mod serve;

pub mod config;
pub mod metrics;
pub mod offline;

// The doors.
pub mod grpc;

pub mod peer;

// One replica.
pub mod engine;

pub mod network_policy;

pub mod network;
pub mod services;
pub mod usage;

pub mod troubles;
pub mod unmet;

pub mod gate;

pub mod router;

// The actors.
pub mod cloud;
pub mod node;
pub mod vswitch;

// What they share.
pub mod term;

pub mod facts;
pub mod hand_over;
pub mod refusals;
pub mod sessions;

pub mod audit;

// The log and what is applied.
pub mod archive;

pub mod backup;
pub mod feed;

pub mod replica;

pub mod history;
pub mod versions;

pub mod journal;

pub mod request;

pub mod codec;

// Words and numbers.
pub mod annotations;
pub mod capacity;
pub mod definition;
pub mod failure;
pub mod out_of_range;
pub mod planted;
pub mod release_policy;
pub mod spans;

mod ticker;
