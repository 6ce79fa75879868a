//! Manages the parts of a claim's life cycle that depend on Kubernetes. A claim reserves a static
//! address for a pod.
//!
//! This code does no I/O. It reads the ledger, and the Kubernetes state that the operator reports.
//! It returns commands for the ledger, or warnings for the administrator.

pub mod awaited;
mod expiry;
pub mod named;
mod notes;
mod waiting;
mod warnings;

pub use notes::note_from_history;
pub use warnings::{Kind, Warning, warnings};

use crate::term::LedgerView;
use berth_domain::command::{Command, FactsVersion};
use berth_domain::id::{ClaimId, ClusterName};
use berth_domain::row::Claim;
use berthd_facts::Facts;
use expiry::Expiry;
use std::sync::Arc;

/// The page size of the periodic sweep over all claims. Each step checks up to this many claims
/// that have a pod, and up to this many that have none. At this rate, 100,000 claims are checked
/// within minutes, at no noticeable cost.
const CLAIMS_PER_STEP: usize = 512;
/// A claim whose TTL ends within this time is checked in every step.
const SOON_MS: u64 = 5_000;

/// The inputs for checking claims: the leader's view of the ledger, the Kubernetes state that the
/// operator reports, and the current ledger time.
pub(crate) struct Inputs<'a> {
    pub view: &'a LedgerView,
    pub facts: &'a Facts,
    pub ledger_ms: u64,
}

/// A change to a claim that is now due, and that the caller should propose to the ledger.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Due {
    pub command: Command,
    pub facts: Option<FactsVersion>,
    /// The reason for the change, which is recorded in the history.
    pub reason: &'static str,
}

/// The state of the periodic sweep, which checks all claims one page at a time. A new leader starts
/// the sweep from the beginning. This is safe: at worst, a claim expires a little later.
#[derive(Debug, Default)]
pub(crate) struct Sweep {
    vacant_after: ClaimId,
    bound_after: ClaimId,
    expiry: Expiry,
    /// True if the last step reached its limit while it checked the claims that are
    /// about to expire.
    is_behind: bool,
}

impl Sweep {
    /// Checks the next page of claims, and returns the changes that are due for them.
    pub fn advance(&mut self, inputs: &Inputs<'_>) -> Vec<Due> {
        // In every step, check the claims that are about to expire. The paged sweep below may reach
        // them too late, for example after the server's machine was suspended.
        let soon_ms = inputs.ledger_ms + SOON_MS;
        let mut due = Vec::from_iter(
            inputs
                .view
                .claims_ending_by(soon_ms)
                .filter_map(|claim| self.expiry.check(claim, inputs))
                .take(CLAIMS_PER_STEP),
        );
        self.is_behind = due.len() == CLAIMS_PER_STEP;
        let mut vacant = inputs
            .view
            .expiring_claims(self.vacant_after, CLAIMS_PER_STEP);
        self.vacant_after = cursor_after(&vacant);
        vacant.retain(|claim| claim.release_at_ms().is_none_or(|at_ms| at_ms > soon_ms));
        due.extend(self.expiry.due(&vacant, inputs));
        let bound = inputs.view.bound_claims(self.bound_after, CLAIMS_PER_STEP);
        self.bound_after = cursor_after(&bound);
        due.extend(
            bound
                .iter()
                .filter_map(|claim| notes::from_facts(claim, inputs)),
        );
        due
    }

    /// Returns true if some claims that are about to expire have not been checked yet. The caller
    /// must not propose `Expire` while this is true.
    pub fn is_behind(&self) -> bool {
        self.is_behind
    }
}

fn cursor_after(page: &[Arc<Claim>]) -> ClaimId {
    page.get(CLAIMS_PER_STEP - 1)
        .map_or(ClaimId(0), |last| last.id)
}

impl Inputs<'_> {
    /// Returns true if our copy of the cluster's Kubernetes state is newer than `bound_at_ms`, the
    /// time at which a pod got its address. The copy is as new as its last confirmation by the API
    /// server. If the copy is older, the pod may be missing from it just because the pod is new.
    pub fn has_facts_since(&self, cluster: &ClusterName, bound_at_ms: u64) -> bool {
        let since_bind_ms = self.ledger_ms.saturating_sub(bound_at_ms);
        self.facts
            .age_ms(cluster)
            .is_some_and(|age_ms| age_ms <= since_bind_ms)
    }
}
