//! Decides the next step of `kubectl berth restore` and `kubectl berth recover`, which rebuild
//! Berth's servers from a backup or from the data of a surviving server. The function [`next_step`]
//! takes the state of Kubernetes and the results of the earlier steps.
//!
//! This crate does no I/O, and knows nothing of kubectl, gRPC or clocks. Read `OVERVIEW.md`.

mod backups;
mod cluster;
mod facts;
mod helper;
mod next;
mod plan;
mod progress;
mod recover;
mod request;
mod restore;
mod servers;
mod step;
mod survivors;
mod task;
#[cfg(test)]
mod tests;
mod volumes;

pub use cluster::{
    BackupStore, Backups, Claim, ClaimRef, Cluster, FIRST_CLAIM, Lock, Node, Pod, SURVIVOR_CLAIM,
    Volume, lineage,
};
pub use facts::{Facts, Journal};
pub use next::{Decision, next_step};
pub use plan::{Plan, Recovery};
pub use progress::{Progress, Record};
pub use request::{Command, CopyUse, OtherLedger, Request, RestoreOptions};
pub use step::{AGAIN, Answer, Change, Ending, Question, Refusal, Source, Step};
pub use task::{Job, NEW_DATA, OLD_DATA, Origin, Place, Task};
