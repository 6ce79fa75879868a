//! Stores who reports the state of each Kubernetes cluster.

use super::Ledger;
use crate::id::ClusterName;
use crate::row::{Reporter, ReporterKind};
use std::collections::BTreeMap;
use std::sync::Arc;

pub(super) type Reporters = Arc<BTreeMap<ClusterName, Arc<Reporter>>>;

impl Ledger {
    /// Returns the recorded reporter of each Kubernetes cluster that has one.
    pub fn reporters(&self) -> &BTreeMap<ClusterName, Arc<Reporter>> {
        &self.reporters
    }

    /// Returns true if an administrator has stated that the cluster's pods must no longer wait for
    /// the operator.
    pub fn is_operator_dismissed(&self, cluster: &ClusterName) -> bool {
        let row = self.reporters.get(cluster);
        row.is_some_and(|row| row.kind == ReporterKind::Dismissed)
    }

    pub(super) fn set_reporter(&mut self, cluster: &ClusterName, after: Option<Arc<Reporter>>) {
        let rows = Arc::make_mut(&mut self.reporters);
        match after {
            Some(row) => rows.insert(cluster.clone(), row),
            None => rows.remove(cluster),
        };
    }
}
