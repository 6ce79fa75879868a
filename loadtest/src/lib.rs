//! Generates pod churn and allocation load against Berth, and checks the assigned addresses in
//! every run. For comparison, it can run equivalent transactions against etcd.
//!
//! It knows nothing of Berth's internals. It makes the same API calls as CNI plugins and operators,
//! keeps its own record of which pod holds which address, and reads /proc for the processes that it
//! is asked to watch.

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

/// The generated protobuf messages of etcd's API. `tests/loadtest/generated.rs` regenerates them
/// and checks that they match.
#[allow(clippy::all, clippy::unwrap_used)]
mod etcdserverpb {
    include!("gen/etcdserverpb.rs");
}
