//! The findings that operators report.

use super::Facts;
use berth_domain::id::ClusterName;
use berth_proto::v1::FindingFact;

impl Facts {
    /// Returns the findings of a cluster's present operator, while its facts can be used.
    pub fn operator_findings(&self, cluster: &ClusterName) -> Vec<FindingFact> {
        let now_ms = self.now_ms();
        let state = self.state();
        let known = state.clusters.get(cluster);
        let list = known.and_then(|known| known.usable(now_ms).ok()?);
        list.map_or_else(Vec::new, |list| list.findings.values().cloned().collect())
    }
}
