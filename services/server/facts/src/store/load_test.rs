//! Handles the simulated Kubernetes clusters that load tests report. Their state is ignored for
//! real nodes, and is discarded when the test's stream closes.

use super::{Cluster, Expectation, Facts, FactsState};
use berth_domain::id::ClusterName;

impl Facts {
    /// Returns the sorted names of the clusters whose reporter currently has an open stream.
    pub fn reporting_clusters(&self) -> Vec<String> {
        let state = self.state();
        let open = state
            .clusters
            .iter()
            .filter(|(_, known)| known.is_connected);
        let mut names: Vec<_> = open.map(|(name, _)| name.to_string()).collect();
        names.sort();
        names
    }
}

impl FactsState {
    pub(super) fn real_clusters(&self) -> impl Iterator<Item = (&ClusterName, &Cluster)> {
        self.clusters
            .iter()
            .filter(|(name, _)| !name.is_load_test())
    }

    /// Discards a load test's simulated cluster immediately, to free its memory.
    ///
    /// The test may only be reconnecting. Its ADDs therefore wait for a new list of objects, as
    /// they would after a leader election.
    pub(super) fn end_load_test(&mut self, name: &ClusterName, now_ms: u64) {
        let awaited = Cluster {
            expected: Expectation::of_ended_load_test(now_ms),
            ..Cluster::new(self.stale_after_ms)
        };
        self.clusters.insert(name.clone(), awaited);
    }
}
