//! Remembers what ADDs said about their pods, and why pods and nodes wait. Facts may lack both.

use super::{NamedPod, PodFact};
use berth_conventions::reason::Reason;
use berth_domain::id::{ClaimName, ClusterName, Namespace, NodeName, PodIdentity, PodName, PodUid};
use berthd_replica::failure::Failure;
use std::collections::{BTreeMap, HashMap};
use std::hash::Hash;
use std::sync::Arc;

/// With more it begins anew: it is for whoever asks what is wrong, and nothing is decided by it.
const NOTED_MAX: usize = 20_000;

/// Enough for a list of addresses; an unknown value is not shown.
const VALUE_CHARS_MAX: usize = 1_024;

/// Who was not heard of for so long waits no more: a kubelet tries again within this time, and an agent each five seconds.
const WAITS_MS: u64 = 300_000;

/// A pod's place, as its name says it.
pub(super) type Place = (ClusterName, Namespace, PodName);

/// Of all clusters.
#[derive(Default)]
pub(super) struct Observed {
    pods: HashMap<Place, ObservedPod>,
    nodes: HashMap<NodeName, Wait>,
    claims: HashMap<ClaimName, Wait>,
}

#[derive(Default)]
struct ObservedPod {
    fact: Arc<PodFact>,
    waits: Option<Wait>,
}

/// Why a pod or node is refused. Times are monotonic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wait {
    /// Of a pod; empty if its runtime does not say it.
    pub uid: Option<PodUid>,
    /// None = the caller will just try again, so nobody needs to know.
    pub reason: Option<Reason>,
    /// In a sentence, with what to do.
    pub why: String,
    /// Since when nothing else was heard.
    pub since_ms: u64,
    /// When it was said last.
    pub at_ms: u64,
}

// === impl Wait ===

impl Wait {
    fn new(uid: Option<PodUid>, failure: &Failure, now_ms: u64, before: Option<Self>) -> Self {
        let is_same = |before: &Self| before.uid == uid && now_ms <= before.at_ms + WAITS_MS;
        let since_ms = { before.filter(is_same) }.map_or(now_ms, |before| before.since_ms);
        Self {
            uid,
            reason: failure.event_reason(),
            why: failure.to_string(),
            since_ms,
            at_ms: now_ms,
        }
    }

    /// Whether it has lasted for so long, and was said lately.
    fn lasts(&self, for_ms: u64, now_ms: u64) -> bool {
        self.reason.is_some() && now_ms >= self.since_ms + for_ms && now_ms <= self.at_ms + WAITS_MS
    }
}

// === impl Observed ===

impl Observed {
    /// Its runtime says its annotations.
    pub(super) fn say(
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
            annotations: annotations.iter().map(short).collect(),
            ..PodFact::default()
        };
        self.of(cluster, pod).fact = Arc::new(fact);
    }

    /// Its ADD waits, or was refused.
    pub(super) fn wait(
        &mut self,
        cluster: &ClusterName,
        pod: &PodIdentity,
        (failure, now_ms): (&Failure, u64),
    ) {
        let heard = self.of(cluster, pod);
        let before = heard.waits.take();
        heard.waits = Some(Wait::new(Some(pod.uid.clone()), failure, now_ms, before));
    }

    /// Its agent gets no session; none = it has one.
    pub(super) fn node(&mut self, node: &NodeName, why: Option<&Failure>, now_ms: u64) {
        let before = self.nodes.remove(node);
        if let Some(failure) = why {
            let wait = Wait::new(None, failure, now_ms, before);
            room(&mut self.nodes, node).insert(node.clone(), wait);
        }
    }

    /// An ADD that named this claim was refused.
    pub(super) fn claim(&mut self, name: ClaimName, failure: &Failure, now_ms: u64) {
        room(&mut self.claims, &name).insert(name, Wait::new(None, failure, now_ms, None));
    }

    pub(super) fn refused_claims(&self, now_ms: u64) -> Vec<(ClaimName, Wait)> {
        let lately = self.claims.iter().filter(|(_, wait)| wait.lasts(0, now_ms));
        lately
            .map(|(name, wait)| (name.clone(), wait.clone()))
            .collect()
    }

    pub(super) fn waits(&self, place: &Place) -> Option<&Wait> {
        self.pods.get(place)?.waits.as_ref()
    }

    /// Pods that have waited for so long.
    pub(super) fn waiting(
        &self,
        for_ms: u64,
        now_ms: u64,
    ) -> impl Iterator<Item = (&Place, &Wait)> {
        let waits =
            { self.pods.iter() }.filter_map(|(place, pod)| Some((place, pod.waits.as_ref()?)));
        waits.filter(move |(_, wait)| wait.lasts(for_ms, now_ms))
    }

    /// Nodes that have waited for so long.
    pub(super) fn refused(
        &self,
        for_ms: u64,
        now_ms: u64,
    ) -> impl Iterator<Item = (&NodeName, &Wait)> {
        { self.nodes.iter() }.filter(move |(_, wait)| wait.lasts(for_ms, now_ms))
    }

    /// The pods whose runtimes have sent annotations.
    pub(super) fn pods(&self) -> Vec<NamedPod> {
        let no_labels = Arc::default();
        let said = { self.pods.iter() }.filter(|(_, heard)| !heard.fact.annotations.is_empty());
        let named = said.map(|((cluster, namespace, name), heard)| NamedPod {
            cluster: cluster.clone(),
            namespace: namespace.clone(),
            name: name.clone(),
            fact: Arc::clone(&heard.fact),
            namespace_labels: Arc::clone(&no_labels),
        });
        named.collect()
    }

    fn of(&mut self, cluster: &ClusterName, pod: &PodIdentity) -> &mut ObservedPod {
        let place = (cluster.clone(), pod.namespace.clone(), pod.name.clone());
        room(&mut self.pods, &place).entry(place).or_default()
    }
}

fn room<'a, K: Eq + Hash, V>(noted: &'a mut HashMap<K, V>, key: &K) -> &'a mut HashMap<K, V> {
    if noted.len() >= NOTED_MAX && !noted.contains_key(key) {
        noted.clear();
    }
    noted
}
