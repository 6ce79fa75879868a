//! The findings that only the leader knows. They walk all pods, so the periodic readers of a large cluster share them.

use crate::cache::Cache;
use crate::finding::{Finding, with_acknowledgements};
use crate::usage::warnings;
use crate::{audit, mismatches, objects};
use berth_domain::Ledger;
use berthd_leader::Backend;
use berthd_replica::failure::Failure;
use berthd_replica::history::blocking;
use berthd_watch::network_policy::NetworkPolicies;
use std::sync::Arc;
use std::time::Duration;

/// A cluster with fewer pods and claims is cheap to check, so every reader gets fresh findings.
const SHARED_FROM_ROWS: usize = 5_000;
/// The age grows as the cost does, which keeps the findings at a few per cent of a core.
const AGE_PER_ROW: Duration = Duration::from_micros(200);
const AGE_MAX: Duration = Duration::from_secs(30);

/// One per process; clones share the last result.
#[derive(Clone)]
pub struct LeaderFindings {
    backend: Backend,
    policies: NetworkPolicies,
    cache: Arc<Cache<Found>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    /// The findings include every change before the call.
    Fresh,
    /// A large cluster's findings may be those of an earlier call. Their acknowledgements are current.
    Recent,
}

#[derive(Clone, Default)]
pub struct Found {
    /// The findings that become Kubernetes events.
    pub of_objects: Vec<Finding>,
    /// Leaked addresses, and claims without a pod.
    pub of_holders: Vec<Finding>,
    /// The note that a new leader's findings are not complete yet.
    pub reports_pending: Option<Finding>,
    /// The audit's gaps, in a sentence each.
    pub not_compared: Vec<String>,
    /// The number of interfaces that should have a static address, and have a dynamic one.
    pub not_static: usize,
}

impl LeaderFindings {
    pub fn new(backend: Backend, policies: NetworkPolicies) -> Self {
        Self {
            backend,
            policies,
            cache: Arc::new(Cache::new()),
        }
    }

    /// Fails unless a quorum confirms that this replica leads.
    pub async fn get(&self, freshness: Freshness) -> Result<Found, Failure> {
        let reads = &self.backend.reads;
        let ledger = reads.read(Ledger::clone).await?;
        let pods = ledger.allocations_len().max(reads.facts().pods_len());
        let age_max = freshness.age_max(pods + ledger.claims_len());
        let compute = Box::pin(self.clone().compute());
        let shared = self.cache.get(reads.role().term, age_max, compute).await?;
        blocking(move || {
            let found = Found::clone(&shared);
            Ok(Found {
                of_objects: with_acknowledgements(found.of_objects, &ledger),
                of_holders: with_acknowledgements(found.of_holders, &ledger),
                ..found
            })
        })
        .await
    }

    async fn compute(self) -> Result<Found, Failure> {
        let backend = &self.backend;
        // The reports are checked first, so that the findings are complete if none is pending.
        let asked = backend.clone();
        let reports_pending = backend
            .reads
            .read_frozen(move |ledger, _| objects::reports_pending(ledger, &asked))
            .await?;
        let mismatches = mismatches::of(backend, None).await?;
        let found = Found {
            reports_pending,
            not_static: mismatches.iter().filter(|one| one.is_dynamic).count(),
            of_objects: objects::list(backend, &self.policies, mismatches).await?,
            of_holders: warnings::without_pods(backend).await?,
            not_compared: audit::not_compared(backend).await?,
        };
        // A deposed leader forgets its facts, and would find nothing.
        if !backend.reads.role().leads() {
            return Err(backend.reads.not_leader());
        }
        Ok(found)
    }
}

impl Freshness {
    fn age_max(self, rows: usize) -> Duration {
        if self == Self::Fresh || rows < SHARED_FROM_ROWS {
            return Duration::ZERO;
        }
        AGE_PER_ROW.mul_f64(rows as f64).min(AGE_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: a check, and every reader of a small cluster, gets fresh findings. A large cluster's scrape does not (the control).
    #[test]
    fn only_large_clusters_share() {
        assert!(Freshness::Fresh.age_max(165_000).is_zero());
        assert!(Freshness::Recent.age_max(4_999).is_zero());
        assert_eq!(Freshness::Recent.age_max(165_000).as_secs(), 30);
    }
}
