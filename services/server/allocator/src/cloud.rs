//! The `CloudActor`, which makes the leader's calls to the cloud API within one shared rate limit.
//! There is one such actor per leader term.
//!
//! The nodes' actors start cloud jobs by recording them in the ledger. This actor makes each job's
//! calls, checks their effect, and reports the results to the ledger. A job therefore continues
//! even if its node has been removed.

mod actor;
pub mod compare;
mod describe_batch;
mod executor;
pub(crate) mod foreign_addresses;
mod message;
pub mod state;

pub(crate) use actor::CloudActor;
pub use executor::OnAnswer;
pub(crate) use executor::{Executor, tokio_executor};
pub(crate) use message::{Changed, CheckMachine, End, Observe};
pub use message::{LastAudit, LoadInstanceType, SendCall};

use berth_cloud::Cloud;
use berth_cloud::budget::Limits;
use berth_domain::command::{Command, Proposal};
use berth_domain::id::Principal;
use std::sync::Arc;

/// How long Berth waits before it deletes an orphaned ENI, which is an unused ENI that is missing
/// from the ledger. The wait starts when the ENI is first seen. This value is the default of
/// `--orphan-after-s`, and also its lowest non-zero value. There is no wait during
/// `berthctl cloud release`.
pub const ORPHAN_AFTER_MS: u64 = 600_000;

/// The cloud client and its settings. Whenever a server becomes the leader, it creates a
/// [`CloudActor`] from these.
#[derive(Clone)]
pub struct Provision {
    /// The function that sends calls to the cloud API.
    pub executor: Executor,
    /// The rate limits of the cloud API.
    pub limits: Limits,
    /// True if pod addresses are on cloud ENIs. It is false on a routed network, where no cloud job
    /// is started and existing jobs wait.
    pub makes_enis: bool,
    /// How long Berth waits before it deletes an orphaned ENI, counted from when the ENI is first
    /// seen. An orphan is an unused ENI that Berth created, but that is missing from the ledger.
    /// `None` disables this cleanup.
    pub orphan_after_ms: Option<u64>,
}

/// Wraps a command in a proposal whose author is `berthd/cloud`, regardless of which server is the
/// leader.
fn proposal(command: Command) -> Proposal {
    // The name is a short constant, so it is always valid.
    let principal = Principal::new("berthd/cloud").expect("plain");
    berthd_replica::request::proposal(&principal, None, None, command)
}

// === impl Provision ===

impl Provision {
    /// Creates a `Provision` that runs the cloud's calls on the current tokio runtime.
    pub fn of(cloud: Arc<dyn Cloud>, limits: Limits) -> Self {
        let makes_enis = cloud.makes_enis();
        Self {
            executor: tokio_executor(cloud),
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
