//! Finds the pods that lack their static address because they started too early. The operator
//! evicts them, and their replacements get the address.
//!
//! Berth cannot make such a pod wait, because it learns too late that the pod is static:
//! - Helm creates custom resources last, so a pod can start before its IPClaimTemplate exists.
//! - Beside another pod network, a new node can start pods before Berth is installed on it.

#[cfg(test)]
mod tests;

use crate::mismatches::{FreeSlots, gains_by_restart};
use crate::moving;
use berth_conventions::beside::Beside;
use berth_conventions::kind::Kind;
use berth_domain::Ledger;
use berth_domain::id::ClusterName;
use berth_proto::v1::EarlyPod;
use berthd_allocator::request::{AddressRequest, Pod};
use berthd_facts::declared::{Declared, HEAD_START_MS};
use berthd_facts::{Facts, NamedPod, PodFact};
use berthd_leader::Backend;
use std::collections::BTreeSet;
use std::sync::Arc;

/// How long an object or a Node counts as new. Pods are evicted only during this time, because an
/// application that has run for longer may already be in use.
const NEW_FOR_MS: u64 = 30 * 60_000;
/// The age from which a pod of the other network is evicted. If its replacement is on the other
/// network too, the node's agent has time to report why, and that stops the evictions.
const OTHER_NETWORK_AGE_MS: u64 = 15_000;
/// The owners that replace an evicted pod. A Job is left alone, because it would repeat its work.
const REPLACING_KINDS: [Kind; 4] = [
    Kind::DaemonSet,
    Kind::Deployment,
    Kind::ReplicaSet,
    Kind::StatefulSet,
];
/// The maximum number of pods in one answer.
const PODS_MAX: usize = 100;

/// The new objects and Nodes of a Kubernetes cluster. Only their pods can have started too early.
pub struct Arrivals {
    cluster: ClusterName,
    now_wall_ms: u64,
    /// The new custom resources that are applied, and have not been edited.
    objects: Vec<Arc<Declared>>,
    /// The setting `network.beside`, or `None` if Berth is the only pod network.
    beside: Option<Beside>,
    /// The names of the new Nodes. Empty if Berth is the only pod network.
    nodes: BTreeSet<String>,
}

/// Returns the names of the nodes on which a new pod would reach Berth. A node whose agent has just
/// started is left out, because Berth's CNI configuration is installed only afterwards.
pub fn served_nodes(ledger: &Ledger, backend: &Backend) -> BTreeSet<String> {
    let blocked = moving::blocked_nodes(ledger, backend);
    let sessions = &backend.sessions.sessions;
    let with_agent = ledger.nodes().filter(|node| {
        let session = ledger.open_session(node.id);
        session.is_some_and(|session| sessions.has_settled(session.epoch))
    });
    let names = with_agent.map(|node| node.name.to_string());
    names.filter(|name| !blocked.contains(name)).collect()
}

impl Arrivals {
    /// Collects the objects and Nodes that are new at the time `now_wall_ms`.
    pub fn of(facts: &Facts, cluster: ClusterName, now_wall_ms: u64) -> Self {
        let since_wall_ms = now_wall_ms.saturating_sub(NEW_FOR_MS);
        let mut objects = facts.applied_since(&cluster, since_wall_ms);
        objects.retain(|object| !object.fact.is_edited && object.kind != Kind::VSwitch);
        let networks = facts.pod_networks();
        let network = networks.iter().find(|network| network.cluster == cluster);
        let beside = network.and_then(moving::setting);
        let nodes = beside.iter().flat_map(|_| facts.scheduling_nodes(&cluster));
        let new_nodes = nodes.filter(|node| node.created_wall_ms > since_wall_ms);
        Self {
            nodes: new_nodes.map(|node| node.name.to_string()).collect(),
            cluster,
            now_wall_ms,
            objects,
            beside,
        }
    }

    /// Returns true if nothing is new, so that no pod can be early.
    pub fn is_empty(&self) -> bool {
        self.objects.is_empty() && self.nodes.is_empty()
    }

    /// Returns the pods to evict now. `served` must be the result of [`served_nodes`].
    ///
    /// As in a rollout, a workload loses one pod at a time, and none while another of its pods is
    /// starting or terminating.
    pub fn early_pods(
        &self,
        ledger: &Ledger,
        facts: &Facts,
        served: &BTreeSet<String>,
    ) -> Vec<EarlyPod> {
        let oldest_wall_ms = self.now_wall_ms.saturating_sub(NEW_FOR_MS + HEAD_START_MS);
        let is_relevant = |fact: &PodFact| {
            is_in_transition(fact)
                || fact.created_wall_ms > oldest_wall_ms
                || self.nodes.contains(fact.node.as_str())
        };
        let pods = facts.current_pods(&self.cluster, is_relevant);
        let Some(mut pods) = pods.filter(|_| !ledger.is_recovering()) else {
            return Vec::new();
        };
        pods.sort_by(|first, second| first.name.cmp(&second.name));
        let slots = FreeSlots::of(ledger, facts, &pods);
        let workload = |pod: &NamedPod| (pod.namespace.clone(), pod.fact.owner.clone());
        let in_transition = pods.iter().filter(|pod| is_in_transition(&pod.fact));
        let mut disturbed = BTreeSet::from_iter(in_transition.map(workload));
        let mut early = Vec::new();
        for pod in pods.iter().filter(|pod| would_be_replaced(&pod.fact)) {
            if early.len() == PODS_MAX || disturbed.contains(&workload(pod)) {
                continue;
            }
            let started_before = if self.has_missed_berth(ledger, facts, pod, served) {
                format!("Berth was installed on node {}", pod.fact.node.as_str())
            } else if gains_by_restart(ledger, facts, &slots, pod)
                && let Some(object) = self.missed_object(pod)
            {
                format!("{object} was created")
            } else {
                continue;
            };
            disturbed.insert(workload(pod));
            early.push(EarlyPod {
                namespace: pod.namespace.to_string(),
                name: pod.name.to_string(),
                uid: pod.fact.uid.clone(),
                started_before,
            });
        }
        early
    }

    /// Returns an object that concerns the pod, and was created just after it. A replacement of the
    /// pod is newer than the object, so it is not evicted again.
    fn missed_object(&self, pod: &NamedPod) -> Option<&Arc<Declared>> {
        let created_wall_ms = pod.fact.created_wall_ms;
        let just_after = created_wall_ms..=created_wall_ms.saturating_add(HEAD_START_MS);
        self.objects.iter().find(|object| {
            just_after.contains(&object.fact.created_wall_ms) && object.concerns(pod, true)
        })
    }

    /// Returns true if a static pod runs on the other network, on a new node that Berth serves now.
    fn has_missed_berth(
        &self,
        ledger: &Ledger,
        facts: &Facts,
        pod: &NamedPod,
        served: &BTreeSet<String>,
    ) -> bool {
        let node = pod.fact.node.as_str();
        let is_chosen = |beside| moving::is_chosen(beside, pod);
        let is_static = || {
            let request = AddressRequest::of_pod(&Pod::reported(pod.clone(), facts), ledger);
            request.claim.get().is_some()
        };
        self.nodes.contains(node)
            && served.contains(node)
            && self.now_wall_ms.saturating_sub(pod.fact.created_wall_ms) >= OTHER_NETWORK_AGE_MS
            && self.beside.as_ref().is_some_and(is_chosen)
            && pod.fact.is_on_other_network(ledger)
            // A pod with an allocation may have its static address on a secondary interface.
            && !moving::has_allocation(ledger, pod)
            && is_static()
    }
}

/// Returns true if the pod is terminating, or has no address yet.
fn is_in_transition(pod: &PodFact) -> bool {
    pod.is_terminating || !pod.has_address
}

fn would_be_replaced(pod: &PodFact) -> bool {
    pod.owner_group.is_empty() && REPLACING_KINDS.contains(&Kind::of(&pod.owner))
}
