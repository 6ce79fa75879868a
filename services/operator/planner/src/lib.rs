//! Decides what the operator does next with Berth's servers. The function [`plan`] takes a snapshot
//! of the servers, nodes and volumes. It returns the next step. If the servers are waiting for
//! something, it also returns an explanation.
//!
//! This crate does no I/O, and knows nothing of the Kubernetes API, gRPC or clocks. Read
//! `OVERVIEW.md`.

mod ages;
mod data;
mod decision;
mod facts;
mod finding;
mod founding;
mod goal;
mod obstacles;
mod order;
mod outage;
mod plan;
mod rebuild;
mod record;
mod recording;
mod rollout;
mod serving;
mod upkeep;
mod volumes;
mod votes;

pub use ages::Ages;
pub use data::{Data, Inventory};
pub use decision::{Decision, Eviction, Marks, Step};
pub use facts::{
    Claim, Facts, Leader, LedgerCopy, Lock, Member, Node, Operators, Pod, Recovery, Report,
    RetainedVolume, Server, Settings, Volume,
};
pub use finding::{Finding, Fix, Obstacle, Release};
pub use plan::plan;
pub use record::{Host, Order, Record, SERVERS, ordinal};
