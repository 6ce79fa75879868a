//! What a scrape of /metrics shows beside the calls ([`crate::grpc::Calls`]): every address state, raft's numbers, broken rules.
//!
//! Counters grow where things happen; gauges are read from this replica's state at the moment of the scrape.

mod gauges;
mod health;
mod http;

pub use gauges::Gauges;
pub use health::Health;
pub use http::router;
