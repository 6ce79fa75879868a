//! Determines whether Kubernetes considers a node unreachable, and whether a terminating pod's
//! grace period has ended.

use super::{FRESH_MS, Facts, PodFact};
use berth_domain::id::ClusterName;
use berth_proto::v1::NodeFact;

/// The maximum age at which the reported Kubernetes state counts as current. A greater age means
/// that the API server or the operator is unavailable.
const CURRENT_MS: u64 = 15_000;

impl Facts {
    /// Returns true if Kubernetes has lost contact with the node's kubelet. Only clusters that have
    /// reported in the last 30 s are considered.
    pub fn is_unreachable(&self, name: &str) -> bool {
        self.node_matches(name, |node| !node.ready && !node.reports_not_ready)
    }

    /// Returns true if the node exists in a cluster that has reported in the last 30 s, and
    /// `condition` holds for its Node in every such cluster.
    pub fn node_matches(&self, name: &str, condition: impl Fn(&NodeFact) -> bool) -> bool {
        let now_ms = self.now_ms();
        let state = self.state();
        let lists = state
            .real_clusters()
            .filter_map(|(_, known)| known.usable(now_ms).ok().flatten());
        let fresh = lists.filter(|list| now_ms <= list.last_report_ms + FRESH_MS);
        let mut nodes = fresh.filter_map(|list| list.nodes.get(name)).peekable();
        nodes.peek().is_some() && nodes.all(condition)
    }

    /// Returns true if the cluster's reported state is up to date. The API server must have
    /// confirmed it recently, and also later than the wall-clock time `after_wall_ms`.
    pub fn is_current_since(&self, cluster: &ClusterName, after_wall_ms: u64) -> bool {
        self.age_ms(cluster).is_some_and(|ms| ms <= CURRENT_MS)
            && !self.may_predate(cluster, after_wall_ms, self.inner.clock.wall_ms())
    }

    /// Returns true if the terminating pod's grace period has ended.
    ///
    /// This compares this server's clock with the API server's, so clock skew can make the period
    /// seem shorter. That is safe, because the result is never used as proof that the pod has
    /// stopped.
    pub fn is_past_grace_period(&self, pod: &PodFact) -> bool {
        let wall_ms = self.inner.clock.wall_ms();
        pod.grace_ends_wall_ms
            .is_some_and(|end_ms| end_ms <= wall_ms)
    }
}
