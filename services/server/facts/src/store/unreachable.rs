//! Tells whether Kubernetes has given up a node or a pod.

use super::{FRESH_MS, Facts, PodFact};
use berth_domain::id::ClusterName;
use berth_proto::v1::NodeFact;

/// Older facts mean that the API server or the operator is away.
const CURRENT_MS: u64 = 15_000;

impl Facts {
    /// Whether a source that has reported within 30 s has the node, and Kubernetes does not hear its kubelet.
    pub fn is_unreachable(&self, name: &str) -> bool {
        self.node_matches(name, |node| !node.ready && !node.reports_not_ready)
    }

    /// Whether a source that has reported within 30 s has the node, and all such sources' facts meet the condition.
    pub fn node_matches(&self, name: &str, condition: impl Fn(&NodeFact) -> bool) -> bool {
        let now_ms = self.now_ms();
        let state = self.state();
        let lists = state
            .real_clusters()
            .filter_map(|(_, known)| known.usable(now_ms).ok().flatten());
        let fresh = lists.filter(|list| now_ms <= list.heard_at_ms + FRESH_MS);
        let mut nodes = fresh.filter_map(|list| list.nodes.get(name)).peekable();
        nodes.peek().is_some() && nodes.all(condition)
    }

    /// Whether the API server has confirmed the cluster's facts lately, and after this wall time.
    pub fn are_current(&self, cluster: &ClusterName, after_wall_ms: u64) -> bool {
        self.age_ms(cluster).is_some_and(|ms| ms <= CURRENT_MS)
            && !self.predate(cluster, after_wall_ms, self.inner.clock.wall_ms())
    }

    /// Whether the pod's grace period has ended, by two machines' clocks. A wrong one can shorten it, but no proof rests on it.
    pub fn is_past_grace_period(&self, pod: &PodFact) -> bool {
        let wall_ms = self.inner.clock.wall_ms();
        pod.grace_ends_wall_ms
            .is_some_and(|end_ms| end_ms <= wall_ms)
    }
}
