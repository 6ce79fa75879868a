//! Generates pod churn and allocation load against Berth, and checks the assigned addresses in
//! every run.
//!
//! It knows nothing of Berth's internals. It makes the same API calls as CNI plugins and operators,
//! keeps its own record of which pod holds which address, and reads /proc for the processes that it
//! is asked to watch.
//!
//! Berth's own benchmarks, in `tests/bench`, are built from the public modules.

pub mod scenario;
mod text_file;

pub mod random;

pub mod clean;
pub mod cluster;
pub use cluster::Cluster;
pub mod interrupt;

pub mod setup;
pub mod target;

pub mod book;
pub mod load;
pub mod recorder;

pub mod churn;

pub mod audit;
mod processes;
pub use processes::Watched;
pub mod html;
pub mod report;

pub mod fill;
pub mod hand_over;
pub mod kubernetes;

mod error;
pub use error::Error;

pub mod run;
mod search;
pub use run::{Plan, run, search};

pub mod arguments;
pub mod program;
