//! Stores the quotas by namespace, each with the namespace's current usage.

use super::Ledger;
use super::rows_read::count_row;
use crate::id::{ClusterName, Namespace};
use crate::row::{Allocation, Quota};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maps a namespace to its quota and its number of dynamic allocations. Allocations in namespaces
/// without a quota are not counted, so those namespaces cause no overhead.
pub(super) type Quotas = Arc<BTreeMap<(ClusterName, Namespace), (Arc<Quota>, u32)>>;

/// A namespace's quota, and how much of it is used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuotaUsage {
    /// The namespace's limits.
    pub quota: Arc<Quota>,
    /// The number of dynamic allocations plus the number of claims.
    pub addresses: u32,
    /// The number of claims, whether or not a pod uses them.
    pub static_addresses: u32,
}

impl Ledger {
    /// Returns the namespace's quota and usage, or `None` if it has no quota.
    pub fn quota(&self, cluster: &ClusterName, namespace: &Namespace) -> Option<QuotaUsage> {
        if self.quotas.is_empty() {
            return None;
        }
        let place = (cluster.clone(), namespace.clone());
        let (quota, dynamic) = self.quotas.get(&place)?;
        let static_addresses = self.claims.count_of(&place);
        Some(QuotaUsage {
            quota: Arc::clone(quota),
            addresses: dynamic + static_addresses,
            static_addresses,
        })
    }

    /// Returns all quotas, sorted by cluster and namespace.
    pub fn quotas(&self) -> impl Iterator<Item = &Arc<Quota>> {
        self.quotas
            .values()
            .inspect(|_| count_row())
            .map(|(quota, _)| quota)
    }

    /// Stores or removes a quota. For a new quota, this scans all allocations once to count the
    /// namespace's usage.
    pub(super) fn set_quota(&mut self, place: (ClusterName, Namespace), after: Option<Arc<Quota>>) {
        let Some(quota) = after else {
            Arc::make_mut(&mut self.quotas).remove(&place);
            return;
        };
        let count = || {
            let dynamic = self
                .allocations_unordered()
                .filter(|row| row.claim.is_none());
            let own =
                dynamic.filter(|row| row.pod.namespace == place.1 && row.key.cluster == place.0);
            u32::try_from(own.count()).unwrap_or(u32::MAX)
        };
        let dynamic = self.quotas.get(&place).map_or_else(count, |known| known.1);
        Arc::make_mut(&mut self.quotas).insert(place, (quota, dynamic));
    }

    /// Updates the namespace's usage after an allocation was added (`step` is 1) or removed (`step`
    /// is -1).
    pub(super) fn count_for_quota(&mut self, row: &Allocation, step: i32) {
        if self.quotas.is_empty() || row.claim.is_some() {
            return;
        }
        let place = (row.key.cluster.clone(), row.pod.namespace.clone());
        if let Some((_, dynamic)) = Arc::make_mut(&mut self.quotas).get_mut(&place) {
            *dynamic = dynamic.saturating_add_signed(step);
        }
    }
}
