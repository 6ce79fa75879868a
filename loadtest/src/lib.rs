//! Pod churn and allocation load, with correctness counted in every run; and etcd's transactions beside it.
//!
//! Knows nothing of how Berth works inside: it calls what shims and operators call, keeps its own book of who holds which
//! address, and reads /proc of the processes it is told to watch.

pub mod scenario;
mod text_file;

mod random;

pub mod clean;
pub mod cluster;
pub use cluster::Cluster;
pub mod interrupt;

mod setup;
mod target;

pub mod book;
mod load;
mod recorder;

mod churn;

pub mod audit;
mod processes;
pub use processes::Watched;
pub mod html;
pub mod report;

pub mod fill;
pub mod hand_over;
pub mod history;
pub mod kubernetes;
pub mod network;
pub mod plugins;
pub mod ready;
pub mod storm;

mod error;
pub use error::Error;

mod run;
mod search;
pub use run::{Plan, System, run, search};

/// etcd's messages, generated; `tests/loadtest/generated.rs` re-derives and compares them.
#[allow(clippy::all, clippy::unwrap_used)]
mod etcdserverpb {
    include!("gen/etcdserverpb.rs");
}
