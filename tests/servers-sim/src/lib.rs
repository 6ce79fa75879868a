//! Runs the shipped planners of the operator and of berthctl on virtual time, against a model of
//! Kubernetes, of the nodes' disks and of raft's membership. A seed draws overlapping accidents,
//! and every run is checked for safety and progress.
//!
//! It knows nothing of the ledger's contents, gRPC or real time. Read `OVERVIEW.md`.

pub mod accidents;
mod administrator;
mod berthctl;
mod berthd;
mod clock;
mod kubernetes;
mod operator;
pub mod planted;
pub mod run;
mod safety;
pub mod script;
pub mod world;
