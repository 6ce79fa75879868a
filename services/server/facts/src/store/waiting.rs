//! The pods and nodes that wait, each with its reason. Only diagnostics read this.

use super::Facts;
use super::observed::Wait;
use berth_domain::id::{ClaimName, ClusterName, NodeName, PodIdentity};
use berthd_replica::failure::Failure;

/// Most ADDs that wait get their address sooner.
const POD_FOR_MS: u64 = 3_000;
/// A machine that has just rebooted may have to wait so long.
const NODE_FOR_MS: u64 = 30_000;

/// A pod without its address.
#[derive(Clone, Debug)]
pub struct Waiting {
    /// Its place, as a claim of its own would have it.
    pub pod: ClaimName,
    /// What the pod waits for.
    pub wait: Wait,
}

// === impl Facts ===

impl Facts {
    /// An ADD of the pod waits, or was refused.
    pub fn note_wait(&self, cluster: &ClusterName, pod: &PodIdentity, failure: &Failure) {
        // They would outlast the run, and displace the real pods' notes.
        if cluster.is_load_test() {
            return;
        }
        let now_ms = self.now_ms();
        self.state().heard.wait(cluster, pod, (failure, now_ms));
    }

    /// The same, if it will not just be tried again.
    pub fn note_refusal(&self, cluster: &ClusterName, pod: &PodIdentity, failure: &Failure) {
        if failure.event_reason().is_some() {
            self.note_wait(cluster, pod, failure);
        }
    }

    /// A node's agent gets no session; none = it has one.
    pub fn note_node(&self, node: &NodeName, failure: Option<&Failure>) {
        let now_ms = self.now_ms();
        if failure.is_none_or(|failure| failure.event_reason().is_some()) {
            self.state().heard.node(node, failure, now_ms);
        }
    }

    /// Why the pod's last ADD had to wait, and how long ago, ms.
    pub fn waits(&self, pod: &ClaimName) -> Option<(String, u64)> {
        let now_ms = self.now_ms();
        let name = pod.pod()?.clone();
        let place = (pod.cluster.clone(), pod.namespace.clone(), name);
        let state = self.state();
        let wait = state.heard.waits(&place)?;
        Some((wait.why.clone(), now_ms.saturating_sub(wait.at_ms)))
    }

    /// Pods whose ADDs have waited for some seconds, newest first. Some have their addresses by now.
    pub fn waiting(&self) -> Vec<Waiting> {
        let now_ms = self.now_ms();
        let state = self.state();
        let waiting = state.heard.waiting(POD_FOR_MS, now_ms);
        let mut waiting: Vec<Waiting> = waiting
            .map(|((cluster, namespace, name), wait)| Waiting {
                pod: ClaimName::of_pod(cluster.clone(), namespace.clone(), name.clone()),
                wait: wait.clone(),
            })
            .collect();
        waiting.sort_by(|one, other| {
            let newest = other.wait.since_ms.cmp(&one.wait.since_ms);
            newest.then_with(|| one.pod.cmp(&other.pod))
        });
        waiting
    }

    /// Nodes whose agents have had no session for half a minute, each with the reason.
    pub fn refused_nodes(&self) -> Vec<(NodeName, Wait)> {
        let now_ms = self.now_ms();
        let state = self.state();
        let refused = state.heard.refused(NODE_FOR_MS, now_ms);
        let refused = refused.map(|(node, wait)| (node.clone(), wait.clone()));
        let mut refused: Vec<_> = refused.collect();
        refused.sort_by(|one, other| one.0.cmp(&other.0));
        refused
    }
}
