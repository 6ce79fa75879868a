//! Takes snapshots of a cluster's pods and nodes, so that callers can iterate over them without
//! holding the store's lock.

use super::list::{List, NamedPod, Pods, is_supported, namespace_labels};
use super::sharded::ShardedMap;
use super::{Facts, PodFact};
use berth_domain::id::{ClusterName, Namespace, PodName};
use berth_proto::v1;
use foldhash::fast::RandomState;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

/// A snapshot of one Kubernetes cluster's nodes, pods and namespaces.
pub(super) struct Snapshot {
    cluster: ClusterName,
    pub nodes: ShardedMap<String, v1::NodeFact>,
    pods: Pods,
    namespaces: ShardedMap<String, v1::NamespaceFact>,
}

impl Snapshot {
    fn new(cluster: &ClusterName, list: &List) -> Self {
        Self {
            cluster: cluster.clone(),
            nodes: list.nodes.clone(),
            pods: list.pods.clone(),
            namespaces: list.namespaces.clone(),
        }
    }

    /// Returns the pods that need an address from Berth and for which `fits` returns true, in no
    /// particular order.
    pub fn pods(&self, fits: impl Fn(&PodFact) -> bool) -> impl Iterator<Item = NamedPod> {
        let unsupported: HashSet<&str> = self
            .nodes
            .iter()
            .filter(|(_, node)| !is_supported(node))
            .map(|(name, _)| name.as_str())
            .collect();
        let mut known = HashMap::with_hasher(RandomState::default());
        let pods = self.pods.iter().filter(move |(_, fact)| {
            !fact.no_address && fits(fact) && !unsupported.contains(fact.node.as_str())
        });
        pods.map(move |((namespace, name), fact)| {
            let labels = known
                .entry(namespace)
                .or_insert_with(|| Arc::new(namespace_labels(&self.namespaces, namespace)));
            NamedPod {
                cluster: self.cluster.clone(),
                namespace: namespace.clone(),
                name: name.clone(),
                fact: Arc::clone(fact),
                namespace_labels: Arc::clone(labels),
            }
        })
    }

    fn has(&self, pod: &NamedPod) -> bool {
        let key = (pod.namespace.clone(), pod.name.clone());
        self.cluster == pod.cluster && self.pods.contains_key(&key)
    }
}

impl Facts {
    /// Returns the reported pods that need an address and for which `fits` returns true.
    ///
    /// Also returns the pods that Kubernetes has not reported, if a container runtime has sent
    /// their annotations with an ADD. `fits` is not applied to those.
    pub fn pods_needing_address(&self, fits: impl Fn(&PodFact) -> bool) -> Vec<NamedPod> {
        self.pods_needing_address_where(fits, |_| true)
    }

    /// Like [`Self::pods_needing_address`], but also filters the reported pods with `keeps`. That
    /// filter is more expensive than `fits`, but has access to the pod's namespace.
    pub fn pods_needing_address_where(
        &self,
        fits: impl Fn(&PodFact) -> bool,
        keeps: impl Fn(&NamedPod) -> bool,
    ) -> Vec<NamedPod> {
        let lists = self.usable_snapshots();
        let reported = lists.iter().flat_map(|list| list.pods(&fits)).filter(keeps);
        let observed = self.state().observed.pods().into_iter();
        let unreported = observed.filter(|pod| !lists.iter().any(|list| list.has(pod)));
        reported.chain(unreported).collect()
    }

    /// Returns all pods that need an address, from all clusters whose reported state is usable.
    /// Returns `None` if there is no such cluster.
    pub fn pods(&self) -> Option<Vec<NamedPod>> {
        let lists = self.usable_snapshots();
        let pods = lists.iter().flat_map(|list| list.pods(|_| true));
        (!lists.is_empty()).then(|| pods.collect())
    }

    /// Returns all pods in a namespace, including those that need no address. Returns none unless
    /// the cluster's reported state is usable.
    pub fn pods_in(
        &self,
        cluster: &ClusterName,
        namespace: &Namespace,
    ) -> Vec<(PodName, Arc<PodFact>)> {
        let lists = self.usable_snapshots();
        let own = lists.iter().filter(|list| list.cluster == *cluster);
        let pods = own.flat_map(|list| list.pods.iter());
        pods.filter(|((pod_namespace, _), _)| pod_namespace == namespace)
            .map(|((_, name), fact)| (name.clone(), Arc::clone(fact)))
            .collect()
    }

    /// Returns the total number of reported pods in all clusters.
    pub fn pods_len(&self) -> usize {
        let state = self.state();
        let lists = state.clusters.values().flat_map(|known| &known.current);
        lists.map(|list| list.pods.len()).sum()
    }

    /// Returns a snapshot of the cluster's last complete list of objects, even if it is stale.
    pub(super) fn snapshot(&self, cluster: &ClusterName) -> Option<Snapshot> {
        let state = self.state();
        let list = state.clusters.get(cluster)?.current.as_ref()?;
        Some(Snapshot::new(cluster, list))
    }

    fn usable_snapshots(&self) -> Vec<Snapshot> {
        let now_ms = self.now_ms();
        let state = self.state();
        let usable = state
            .real_clusters()
            .filter_map(|(name, known)| Some(Snapshot::new(name, known.usable(now_ms).ok()??)));
        usable.collect()
    }
}
