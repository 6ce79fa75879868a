//! The life cycle of claims, as far as it depends on Kubernetes. Pure: it reads rows and facts, and says what to propose or to report.

mod expiry;
mod notes;
mod waiting;
mod warnings;

pub use notes::note_from_history;
pub use warnings::{Kind, Warning, warnings};

use crate::term::LedgerView;
use berth_domain::command::{Command, FactsVersion};
use berth_domain::id::{ClaimId, ClusterName};
use berth_domain::row::Claim;
use berth_domain::version::LIFE_CYCLE;
use berthd_facts::Facts;
use expiry::Expiry;
use std::sync::Arc;

/// All of a hundred thousand within minutes, at no cost that shows.
const CLAIMS_PER_LOOK: usize = 512;

/// What one look goes by.
pub(crate) struct Inputs<'a> {
    pub view: &'a LedgerView,
    pub facts: &'a Facts,
    pub ledger_ms: u64,
}

/// A command to propose.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Due {
    pub command: Command,
    pub facts: Option<FactsVersion>,
    /// For the history.
    pub reason: &'static str,
}

/// Goes round all claims. A new leader starts with an empty one, which only delays their ends.
#[derive(Debug, Default)]
pub(crate) struct Sweep {
    vacant_after: ClaimId,
    bound_after: ClaimId,
    expiry: Expiry,
}

impl Sweep {
    /// What is due for the next claims.
    pub fn advance(&mut self, inputs: &Inputs<'_>) -> Vec<Due> {
        let vacant = inputs
            .view
            .expiring_claims(self.vacant_after, CLAIMS_PER_LOOK);
        self.vacant_after = cursor_after(&vacant);
        let mut due = self.expiry.due(&vacant, inputs);
        if inputs.view.version() >= LIFE_CYCLE {
            let bound = inputs.view.bound_claims(self.bound_after, CLAIMS_PER_LOOK);
            self.bound_after = cursor_after(&bound);
            due.extend(
                bound
                    .iter()
                    .filter_map(|claim| notes::from_facts(claim, inputs)),
            );
        }
        due
    }
}

fn cursor_after(page: &[Arc<Claim>]) -> ClaimId {
    page.get(CLAIMS_PER_LOOK - 1)
        .map_or(ClaimId(0), |last| last.id)
}

impl Inputs<'_> {
    /// Whether the API server has confirmed the facts since a bind. Older ones may lack its pod because that is new.
    pub fn has_facts_since(&self, cluster: &ClusterName, bound_at_ms: u64) -> bool {
        let since_bind_ms = self.ledger_ms.saturating_sub(bound_at_ms);
        self.facts
            .age_ms(cluster)
            .is_some_and(|age_ms| age_ms <= since_bind_ms)
    }
}
