//! Tells a kubelet that is silent from one that reports a problem.

use super::{FRESH_MS, Facts};

impl Facts {
    /// Whether a source that has reported within 30 s has the node, and Kubernetes does not hear its kubelet.
    pub fn is_unreachable(&self, name: &str) -> bool {
        let now_ms = self.now_ms();
        let state = self.state();
        let lists = state
            .real_clusters()
            .filter_map(|(_, known)| known.usable(now_ms).ok().flatten());
        let fresh = lists.filter(|list| now_ms <= list.heard_at_ms + FRESH_MS);
        let mut nodes = fresh.filter_map(|list| list.nodes.get(name)).peekable();
        nodes.peek().is_some() && nodes.all(|node| !node.ready && !node.reports_not_ready)
    }
}
