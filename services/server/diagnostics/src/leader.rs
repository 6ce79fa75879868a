//! Computes the findings for which only the leader has the data. The computation scans all pods, so
//! in a large cluster the result is cached and shared by readers that poll.

use crate::cache::Cache;
use crate::finding::{Finding, with_acknowledgements};
use crate::mismatches::Mismatch;
use crate::usage::warnings;
use crate::{audit, mismatches, objects};
use berth_domain::Ledger;
use berthd_facts::Stamp;
use berthd_leader::Backend;
use berthd_replica::failure::Failure;
use berthd_replica::history::blocking;
use berthd_watch::network_policy::NetworkPolicies;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// Results are only cached if the cluster has at least this many pods and claims. A smaller cluster
/// is cheap to check, so every reader gets fresh findings.
const SHARED_FROM_ROWS: usize = 5_000;
/// The allowed age of a cached result is this time multiplied by the number of pods and claims. The
/// computation's cost grows in the same way, so it stays at a few percent of one core.
const AGE_PER_ROW: Duration = Duration::from_micros(200);
/// The longest time for which a cached result is reused, however large the cluster is.
const AGE_MAX: Duration = Duration::from_secs(30);
/// The maximum age of a cached scan of all pods. An older scan is repeated even if neither the
/// ledger nor Kubernetes has changed, because a few findings also depend on the time or on the
/// agents' reports.
const UNCHANGED_AGE_MAX: Duration = Duration::from_secs(300);
/// How long the ledger and Kubernetes must have been unchanged before a scan's result can be
/// reused. Some findings, such as a leaked address, only appear after their cause has lasted a
/// minute. An earlier scan would miss those findings.
const SETTLED_AFTER: Duration = Duration::from_secs(65);

/// Computes and caches the findings that only the leader can produce. There is one per process, and
/// its clones share the cached result.
#[derive(Clone)]
pub struct LeaderFindings {
    backend: Backend,
    policies: NetworkPolicies,
    cache: Arc<Cache<Found>>,
    last_scan: Arc<Mutex<Option<PodScan>>>,
}

/// The results of comparing every pod with its allocations. This is the most expensive part of
/// computing the findings.
#[derive(Clone)]
struct PodScan {
    /// The state of the ledger and of Kubernetes when the scan began.
    stamp: Option<Stamp>,
    /// When a scan first saw this `stamp`. The ledger and Kubernetes have not changed between that
    /// time and this scan.
    unchanged_since: Instant,
    begun: Instant,
    mismatches: Vec<Mismatch>,
    /// The findings about leaked addresses, and about claims without a pod.
    of_holders: Vec<Finding>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    /// The findings must reflect every change made before the call.
    Fresh,
    /// In a large cluster, the findings may come from an earlier computation. Their
    /// acknowledgements are always current.
    Recent,
}

#[derive(Clone, Default)]
pub struct Found {
    /// The findings about pods, nodes and other objects, which are published as Kubernetes events.
    pub of_objects: Vec<Finding>,
    /// The findings that have no pod to report on: leaked addresses, and problems with claims that
    /// have no pod.
    pub of_holders: Vec<Finding>,
    /// Set if this leader is new and still lacks some reports, so that its findings are incomplete.
    pub reports_pending: Option<Finding>,
    /// One sentence for each source that the audit could not compare with the ledger.
    pub not_compared: Vec<String>,
    /// The number of pod interfaces that should have a static address, but have a dynamic one.
    pub not_static: usize,
}

impl LeaderFindings {
    pub fn new(backend: Backend, policies: NetworkPolicies) -> Self {
        Self {
            backend,
            policies,
            cache: Arc::new(Cache::new()),
            last_scan: Arc::default(),
        }
    }

    /// Returns the leader's findings. Fails unless a quorum confirms that this replica is the
    /// leader.
    pub async fn get(&self, freshness: Freshness) -> Result<Found, Failure> {
        let reads = &self.backend.reads;
        let ledger = reads.read(Ledger::clone).await?;
        let pods = ledger.allocations_len().max(reads.facts().pods_len());
        let age_max = freshness.age_max(pods + ledger.claims_len());
        let compute = Box::pin(self.clone().compute(!age_max.is_zero()));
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

    /// Compares every pod with its allocations. If `may_reuse` is true and nothing has changed
    /// since the last scan, returns that scan instead.
    async fn scan_pods(&self, may_reuse: bool) -> Result<PodScan, Failure> {
        let backend = &self.backend;
        let facts = backend.reads.facts().clone();
        let stamp = backend
            .reads
            .read_stale(move |ledger, _| facts.stamp(ledger))
            .await?;
        let mut last_scan = self.last_scan.lock().await;
        let unchanged = last_scan
            .as_ref()
            .filter(|last| stamp.is_some() && last.stamp == stamp);
        if let Some(last) = unchanged
            && may_reuse
            && last.begun >= last.unchanged_since + SETTLED_AFTER
            && last.begun.elapsed() < UNCHANGED_AGE_MAX
        {
            return Ok(last.clone());
        }
        let begun = Instant::now();
        let scan = PodScan {
            stamp,
            unchanged_since: unchanged.map_or(begun, |last| last.unchanged_since),
            begun,
            mismatches: mismatches::find(backend, None).await?,
            of_holders: warnings::without_pods(backend).await?,
        };
        Ok(last_scan.insert(scan).clone())
    }

    async fn compute(self, may_reuse_scan: bool) -> Result<Found, Failure> {
        let backend = &self.backend;
        // Check first whether any reports from agents or the operator are still missing. If none
        // is, the findings that we compute afterwards are sure to be complete.
        let asked = backend.clone();
        let reports_pending = backend
            .reads
            .read_frozen(move |ledger, _| objects::reports_pending(ledger, &asked))
            .await?;
        let PodScan {
            mismatches,
            of_holders,
            ..
        } = self.scan_pods(may_reuse_scan).await?;
        let found = Found {
            reports_pending,
            not_static: mismatches
                .iter()
                .filter(|mismatch| mismatch.is_dynamic)
                .count(),
            of_objects: objects::list(backend, &self.policies, mismatches).await?,
            of_holders,
            not_compared: audit::not_compared(backend).await?,
        };
        // Fail if this replica has lost the leadership meanwhile. It has then discarded the
        // operator's reports, and would wrongly find no problems.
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
