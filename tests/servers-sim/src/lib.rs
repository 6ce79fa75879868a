//! Runs the operator's shipped planner on virtual time, against a model of Kubernetes, of the
//! nodes' disks and of raft's membership. A seed draws overlapping accidents, and every run is
//! checked for safety and progress.
//!
//! It knows nothing of the ledger's contents, gRPC or real time. Read `OVERVIEW.md`.

pub mod accidents;
mod administrator;
mod berthd;
mod clock;
mod kubernetes;
pub mod operator;
pub mod run;
mod safety;
pub mod script;
pub mod world;
