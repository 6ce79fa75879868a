//! Gives access to the problems that the operators have detected and reported to the leader.

use super::Facts;
use berth_domain::id::ClusterName;
use berth_proto::v1::FindingFact;

impl Facts {
    /// Returns the problems reported by the cluster's current operator. Returns none if the
    /// operator's data is stale or still loading.
    pub fn operator_findings(&self, cluster: &ClusterName) -> Vec<FindingFact> {
        let now_ms = self.now_ms();
        let state = self.state();
        let known = state.clusters.get(cluster);
        let list = known.and_then(|known| known.usable(now_ms).ok()?);
        list.map_or_else(Vec::new, |list| list.findings.values().cloned().collect())
    }
}
