//! Records what the leader learns from requests, which the state reported from Kubernetes may not
//! include:
//! - the pod annotations that are sent with CNI ADD requests
//! - why a pod is still waiting for an address
//! - why a node is still waiting for a session

use super::{NamedPod, PodFact};
use crate::pod::PodTemplate;
use berth_conventions::reason::Reason;
use berth_domain::id::{ClaimName, ClusterName, Namespace, NodeName, PodIdentity, PodName, PodUid};
use berthd_replica::failure::Failure;
use std::collections::{BTreeMap, HashMap};
use std::hash::Hash;
use std::sync::Arc;

/// The maximum number of entries in each map of recorded pods, nodes and claims. A full map is
/// simply cleared. That is safe, because the data is only used for diagnostics and never for
/// decisions.
const MAX_ENTRIES: usize = 20_000;

/// The maximum number of characters stored of an annotation's value. This is enough for a list of
/// addresses, and the values of unknown annotations are never shown.
const VALUE_CHARS_MAX: usize = 1_024;

/// A pod or node no longer counts as waiting once its last refused request is this old. If it were
/// still waiting, it would have tried again. A kubelet retries within this time, and an agent
/// retries every five seconds.
const WAIT_EXPIRY_MS: u64 = 300_000;

/// Identifies a pod by its cluster, namespace and name.
pub(super) type PodLocator = (ClusterName, Namespace, PodName);

/// The annotations and refusals that the leader has seen in requests from pods and nodes, across
/// all clusters.
#[derive(Default)]
pub(super) struct Observed {
    pods: HashMap<PodLocator, ObservedPod>,
    nodes: HashMap<NodeName, Wait>,
    claims: HashMap<ClaimName, Wait>,
}

#[derive(Default)]
struct ObservedPod {
    fact: Arc<PodFact>,
    waits: Option<Wait>,
}

/// Describes why the requests of a pod or node are being refused, and for how long. The times are
/// from a monotonic clock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wait {
    /// The pod's UID, or `None` if this is not about a pod. The UID is empty if the container
    /// runtime did not send it.
    pub uid: Option<PodUid>,
    /// The reason to report for the refusal. `None` if the caller will simply retry, so that there
    /// is nothing to report.
    pub reason: Option<Reason>,
    /// A sentence that explains the refusal and how to fix it.
    pub why: String,
    /// The time of the first refusal in the current unbroken series.
    pub since_ms: u64,
    /// The time of the most recent refusal.
    pub at_ms: u64,
}

// === impl Wait ===

impl Wait {
    fn new(uid: Option<PodUid>, failure: &Failure, now_ms: u64, before: Option<Self>) -> Self {
        let is_same = |before: &Self| before.uid == uid && now_ms <= before.at_ms + WAIT_EXPIRY_MS;
        let since_ms = { before.filter(is_same) }.map_or(now_ms, |before| before.since_ms);
        Self {
            uid,
            reason: failure.event_reason(),
            why: failure.to_string(),
            since_ms,
            at_ms: now_ms,
        }
    }

    /// Returns true if these refusals should be reported. They must have a reason to report, and
    /// must have begun at least `for_ms` ago. The latest one must also be recent.
    fn is_worth_reporting(&self, for_ms: u64, now_ms: u64) -> bool {
        self.reason.is_some()
            && now_ms >= self.since_ms + for_ms
            && now_ms <= self.at_ms + WAIT_EXPIRY_MS
    }
}

// === impl Observed ===

impl Observed {
    /// Records the annotations that the container runtime sent with a pod's ADD.
    pub(super) fn record_annotations(
        &mut self,
        cluster: &ClusterName,
        pod: &PodIdentity,
        annotations: &BTreeMap<String, String>,
    ) {
        let short = |(name, value): (&String, &String)| {
            let value = value.chars().take(VALUE_CHARS_MAX).collect();
            (name.clone(), value)
        };
        let fact = PodFact {
            uid: pod.uid.to_string(),
            template: Arc::new(PodTemplate {
                annotations: annotations.iter().map(short).collect(),
                ..PodTemplate::default()
            }),
            ..PodFact::default()
        };
        self.pod_entry(cluster, pod).fact = Arc::new(fact);
    }

    /// Records that a pod's ADD is waiting or was refused, and why.
    pub(super) fn record_pod_failure(
        &mut self,
        cluster: &ClusterName,
        pod: &PodIdentity,
        failure: &Failure,
        now_ms: u64,
    ) {
        let observed = self.pod_entry(cluster, pod);
        let before = observed.waits.take();
        observed.waits = Some(Wait::new(Some(pod.uid.clone()), failure, now_ms, before));
    }

    /// Records why a node's agent was refused a session. If `why` is `None`, the agent now has a
    /// session and the record is removed.
    pub(super) fn record_node_failure(
        &mut self,
        node: &NodeName,
        why: Option<&Failure>,
        now_ms: u64,
    ) {
        let before = self.nodes.remove(node);
        if let Some(failure) = why {
            let wait = Wait::new(None, failure, now_ms, before);
            clear_if_full(&mut self.nodes, node).insert(node.clone(), wait);
        }
    }

    /// Records that an ADD which referred to the claim `name` was refused.
    pub(super) fn record_claim_failure(&mut self, name: ClaimName, failure: &Failure, now_ms: u64) {
        clear_if_full(&mut self.claims, &name).insert(name, Wait::new(None, failure, now_ms, None));
    }

    pub(super) fn refused_claims(&self, now_ms: u64) -> Vec<(ClaimName, Wait)> {
        let lately = self
            .claims
            .iter()
            .filter(|(_, wait)| wait.is_worth_reporting(0, now_ms));
        lately
            .map(|(name, wait)| (name.clone(), wait.clone()))
            .collect()
    }

    pub(super) fn waits(&self, place: &PodLocator) -> Option<&Wait> {
        self.pods.get(place)?.waits.as_ref()
    }

    /// Returns the pods that have been waiting for an address for at least `for_ms`.
    pub(super) fn waiting(
        &self,
        for_ms: u64,
        now_ms: u64,
    ) -> impl Iterator<Item = (&PodLocator, &Wait)> {
        let waits =
            { self.pods.iter() }.filter_map(|(place, pod)| Some((place, pod.waits.as_ref()?)));
        waits.filter(move |(_, wait)| wait.is_worth_reporting(for_ms, now_ms))
    }

    /// Returns the nodes that have been refused a session for at least `for_ms`.
    pub(super) fn refused(
        &self,
        for_ms: u64,
        now_ms: u64,
    ) -> impl Iterator<Item = (&NodeName, &Wait)> {
        { self.nodes.iter() }.filter(move |(_, wait)| wait.is_worth_reporting(for_ms, now_ms))
    }

    /// Returns the pods for which the container runtime has sent annotations with an ADD.
    pub(super) fn pods(&self) -> Vec<NamedPod> {
        let no_labels = Arc::default();
        let annotated =
            { self.pods.iter() }.filter(|(_, observed)| !observed.fact.annotations.is_empty());
        let named = annotated.map(|((cluster, namespace, name), observed)| NamedPod {
            cluster: cluster.clone(),
            namespace: namespace.clone(),
            name: name.clone(),
            fact: Arc::clone(&observed.fact),
            namespace_labels: Arc::clone(&no_labels),
        });
        named.collect()
    }

    fn pod_entry(&mut self, cluster: &ClusterName, pod: &PodIdentity) -> &mut ObservedPod {
        let place = (cluster.clone(), pod.namespace.clone(), pod.name.clone());
        clear_if_full(&mut self.pods, &place)
            .entry(place)
            .or_default()
    }
}

fn clear_if_full<'a, K: Eq + Hash, V>(
    entries: &'a mut HashMap<K, V>,
    key: &K,
) -> &'a mut HashMap<K, V> {
    if entries.len() >= MAX_ENTRIES && !entries.contains_key(key) {
        entries.clear();
    }
    entries
}
