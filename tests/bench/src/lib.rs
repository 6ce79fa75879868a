//! Berth's own benchmarks, which `cargo xtask bench` runs for `loadtest/RESULTS.md`.
//!
//! They are built from the load tester's library, and share its safeguards and its clean-up. No
//! release contains them. Read `OVERVIEW.md`.

pub mod arguments;
pub mod etcd;
pub mod history;
pub mod network;
pub mod plugins;
pub mod ready;
pub mod storm;

/// The generated protobuf messages of etcd's API. `etcd/tests.rs` checks that they are current.
#[allow(clippy::all, clippy::unwrap_used)]
mod etcdserverpb {
    include!("gen/etcdserverpb.rs");
}
