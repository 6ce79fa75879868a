//! The server's metrics, such as address counts by state, raft's progress and violated invariants.
//! The metrics of gRPC calls are in [`berthd_api::grpc::Calls`].
//!
//! Counters are incremented where the events happen. Gauges are read from this replica's state at
//! each scrape.

mod backups;
mod gauges;
mod health;
mod http;

pub use backups::LastBackup;
pub use gauges::Gauges;
pub use health::Health;
pub use http::router;
