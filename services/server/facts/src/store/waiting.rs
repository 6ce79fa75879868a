//! Records which pods are waiting for an address, and which nodes are waiting for a session, and
//! why. This information is only used for diagnostics.

use super::Facts;
use super::observed::Wait;
use berth_domain::id::{ClaimName, ClusterName, NodeName, PodIdentity};
use berthd_replica::failure::Failure;

/// How long a pod must have waited for an address before it is listed as waiting. Most ADDs that
/// have to wait succeed sooner than this.
const POD_WAIT_MIN_MS: u64 = 3_000;
/// How long a node must have been refused a session before it is listed as waiting. It is normal
/// for a machine that has just rebooted to wait up to this long.
const NODE_WAIT_MIN_MS: u64 = 30_000;

/// A pod that is waiting for an address.
#[derive(Clone, Debug)]
pub struct Waiting {
    /// The pod's cluster, namespace and name. They are stored as a `ClaimName`: the name that a
    /// claim for this pod would have.
    pub pod: ClaimName,
    /// Why the pod is waiting, and since when.
    pub wait: Wait,
}

// === impl Facts ===

impl Facts {
    /// Records that a pod's ADD is waiting or was refused, and why.
    pub fn record_wait(&self, cluster: &ClusterName, pod: &PodIdentity, failure: &Failure) {
        // Do not record load test pods. Their entries would remain after the test, and would
        // displace those of real pods.
        if cluster.is_load_test() {
            return;
        }
        let now_ms = self.now_ms();
        self.state()
            .observed
            .record_pod_failure(cluster, pod, failure, now_ms);
    }

    /// Records that a pod's ADD was refused, unless the failure is a transient one that the caller
    /// will simply retry.
    pub fn record_refusal(&self, cluster: &ClusterName, pod: &PodIdentity, failure: &Failure) {
        if failure.event_reason().is_some() {
            self.record_wait(cluster, pod, failure);
        }
    }

    /// Records why a node's agent was refused a session. If `failure` is `None`, the agent now has
    /// a session and the record is removed.
    pub fn record_node_refusal(&self, node: &NodeName, failure: Option<&Failure>) {
        let now_ms = self.now_ms();
        if failure.is_none_or(|failure| failure.event_reason().is_some()) {
            self.state()
                .observed
                .record_node_failure(node, failure, now_ms);
        }
    }

    /// Returns why the pod's last ADD had to wait, and how many milliseconds ago that was.
    pub fn wait_reason(&self, pod: &ClaimName) -> Option<(String, u64)> {
        let now_ms = self.now_ms();
        let name = pod.pod()?.clone();
        let place = (pod.cluster.clone(), pod.namespace.clone(), name);
        let state = self.state();
        let wait = state.observed.waits(&place)?;
        Some((wait.why.clone(), now_ms.saturating_sub(wait.at_ms)))
    }

    /// Returns the pods whose ADDs have waited for at least a few seconds, newest first. Some of
    /// them may have received an address since.
    pub fn waiting(&self) -> Vec<Waiting> {
        let now_ms = self.now_ms();
        let state = self.state();
        let mut waiting: Vec<Waiting> = state
            .observed
            .waiting(POD_WAIT_MIN_MS, now_ms)
            .map(|((cluster, namespace, name), wait)| Waiting {
                pod: ClaimName::of_pod(cluster.clone(), namespace.clone(), name.clone()),
                wait: wait.clone(),
            })
            .collect();
        waiting.sort_by(|left, right| {
            let newest = right.wait.since_ms.cmp(&left.wait.since_ms);
            newest.then_with(|| left.pod.cmp(&right.pod))
        });
        waiting
    }

    /// Returns the nodes whose agents have been refused a session for at least 30 s, each with the
    /// reason.
    pub fn refused_nodes(&self) -> Vec<(NodeName, Wait)> {
        let now_ms = self.now_ms();
        let state = self.state();
        let mut refused: Vec<_> = state
            .observed
            .refused(NODE_WAIT_MIN_MS, now_ms)
            .map(|(node, wait)| (node.clone(), wait.clone()))
            .collect();
        refused.sort_by(|left, right| left.0.cmp(&right.0));
        refused
    }
}
