//! The CloudActor: one per term, on the leader. Conducts every job of the ledger within one budget of calls.
//!
//! Nodes' actors begin jobs; what a job needs of the cloud is called for and looked at here, and what came of it goes to the
//! ledger as reports. So a job goes on whether its node has an actor or is gone.

mod actor;
pub mod compare;
mod describe_batch;
mod executor;
pub(crate) mod foreign_addresses;
mod message;
pub mod state;

pub(crate) use actor::CloudActor;
pub use executor::OnAnswer;
pub(crate) use executor::{Executor, of_runtime};
pub(crate) use message::{Changed, CheckMachine, End, Observe};
pub use message::{LastAudit, LoadInstanceType, SendCall};

use berth_cloud::Cloud;
use berth_cloud::budget::Limits;
use berth_domain::command::{Command, Proposal};
use berth_domain::id::Principal;
use std::sync::Arc;

/// No ENI that is younger is deleted, unless somebody is known to wait for that.
pub const ORPHAN_AFTER_MS: u64 = 600_000;

/// The cloud and its limits, for each term's [`CloudActor`].
#[derive(Clone)]
pub struct Provision {
    /// Carries calls out.
    pub executor: Executor,
    /// How many the cloud takes.
    pub limits: Limits,
    /// False on a routed network: jobs that are there wait, and none is begun.
    pub makes_enis: bool,
    /// An ENI that this ledger created, and has no row for, goes so long after it was first seen, if nobody uses it; none = never.
    pub orphan_after_ms: Option<u64>,
}

/// In the name of whoever leads.
fn proposal(command: Command) -> Proposal {
    let principal = Principal::new("berthd/cloud").expect("plain"); // fixed text within the limit
    berthd_replica::request::proposal(&principal, None, None, command)
}

// === impl Provision ===

impl Provision {
    /// Calls run on the current tokio runtime.
    pub fn of(cloud: Arc<dyn Cloud>, limits: Limits) -> Self {
        let makes_enis = cloud.makes_enis();
        Self {
            executor: of_runtime(cloud),
            limits,
            makes_enis,
            orphan_after_ms: Some(ORPHAN_AFTER_MS),
        }
    }
}

impl std::fmt::Debug for Provision {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Provision")
    }
}
