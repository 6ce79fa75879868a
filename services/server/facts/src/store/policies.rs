//! Provides the Kubernetes objects that NetworkPolicy enforcement needs, and a journal of which
//! objects have changed. To hold the store's lock only briefly, this module copies nothing but
//! names and pointers under it.

use super::list::{List, is_supported};
use super::sharded::ShardedMap;
use super::{Cluster, Facts, FactsState, PodFact};
use berth_domain::id::{ClusterName, Namespace, PodName};
use berth_policy::{Labels, Pod};
use berth_proto::v1::facts_report::Report;
use berth_proto::v1::{NetworkPolicyFact, NetworkPolicyMode};
use std::collections::{HashMap, HashSet};
use std::net::IpAddr;
use std::sync::Arc;
use tokio::sync::Notify;

type PodKey = (Namespace, PodName);
type PolicyKey = (String, String);

/// Records the names of the pods, namespaces and NetworkPolicies that have changed since the
/// journal was last read. An object that changes several times between two reads appears only once.
pub(super) struct Journal {
    wake: Arc<Notify>,
    clusters: HashMap<ClusterName, Names>,
    /// Addresses that some node's policy rules still allow, although the rules were made for a
    /// previous pod with that address. The journal's reader computes this set, and the address
    /// allocators use it. It is stored in the journal because nobody updates it once the journal is
    /// gone.
    stale_peers: Option<Arc<HashSet<IpAddr>>>,
}

#[derive(Default)]
struct Names {
    is_new_list: bool,
    pods: HashSet<PodKey>,
    namespaces: HashSet<String>,
    policies: HashSet<PolicyKey>,
}

/// The current state of the pods, namespaces and NetworkPolicies that have changed in one cluster.
/// A value of `None` means that the object was deleted.
#[derive(Debug)]
pub struct PolicyChanges {
    /// The Kubernetes cluster that has these objects.
    pub cluster: ClusterName,
    /// True if this contains all of the cluster's objects, so that any object not listed does not
    /// exist.
    pub is_complete: bool,
    /// True if the cluster is configured not to enforce NetworkPolicies.
    pub is_switched_off: bool,
    /// The pods that have changed, including those without an address. If another pod has since
    /// taken over one of a pod's addresses, that address is left out.
    pub pods: Vec<(PodKey, Option<Arc<PodFact>>)>,
    /// The name and labels of each changed namespace.
    pub namespaces: Vec<(String, Option<Labels>)>,
    /// The changed NetworkPolicies, each with its namespace and name.
    pub policies: Vec<(PolicyKey, Option<Arc<NetworkPolicyFact>>)>,
}

/// The NetworkPolicies of one Kubernetes cluster, from the last complete list that was reported for
/// it.
#[derive(Debug)]
pub struct PolicyList {
    /// The Kubernetes cluster that has these objects.
    pub cluster: ClusterName,
    /// The enforcement mode that is configured for the cluster.
    pub mode: NetworkPolicyMode,
    /// How long ago the reporter finished sending its full list.
    pub synced_ms_ago: u64,
    /// True if the cluster's reporter has not reported for too long.
    pub is_stale: bool,
    /// The cluster's NetworkPolicies, in no particular order.
    pub policies: Vec<Arc<NetworkPolicyFact>>,
}

impl PodFact {
    /// Converts the pod to the type that the NetworkPolicy model uses.
    pub fn to_pod(&self, key: &PodKey) -> Pod {
        let (namespace, name) = key;
        Pod {
            namespace: namespace.to_string(),
            name: name.to_string(),
            uid: self.uid.clone(),
            node: self.node.to_string(),
            labels: Arc::clone(&self.labels),
            ports: self.ports.clone(),
            unconfined: self.unconfined.clone(),
        }
    }
}

impl Journal {
    /// Records which objects `report` changes. Must be called before the report is applied to the
    /// cluster `known`.
    ///
    /// While a full list is being received, its reports are ignored. When the list is complete, all
    /// objects are marked as changed.
    pub(super) fn record(&mut self, cluster: &ClusterName, report: &Report, known: &Cluster) {
        if known.incoming.is_some() != matches!(report, Report::Synced(_)) {
            return;
        }
        let names = self.clusters.entry(cluster.clone()).or_default();
        match report {
            Report::Synced(_) => names.is_new_list = true,
            Report::Pod(pod) => {
                let namespace = Namespace::new(&pod.namespace);
                let name = PodName::new(&pod.name);
                if let Some(key) = namespace.ok().zip(name.ok()) {
                    names.pods.extend(
                        known
                            .current
                            .iter()
                            .flat_map(|list| list.pods_sharing_addresses(&key)),
                    );
                    names.pods.insert(key);
                }
            }
            Report::Namespace(object) => drop(names.namespaces.replace(object.name.clone())),
            Report::NetworkPolicy(object) => drop(
                names
                    .policies
                    .replace((object.namespace.clone(), object.name.clone())),
            ),
            // Wake the reader for other reports too. The report may be about a node that is waiting
            // for its rules, or may make stale state usable again.
            _ => {}
        }
        self.wake.notify_one();
    }
}

impl Facts {
    /// Starts recording changes that affect NetworkPolicies. The first read returns all objects of
    /// every cluster. `wake` is notified after each change.
    pub fn start_policy_journal(&self, wake: Arc<Notify>) {
        let mut state = self.state();
        let whole = || Names {
            is_new_list: true,
            ..Names::default()
        };
        let clusters = state
            .clusters
            .keys()
            .map(|name| (name.clone(), whole()))
            .collect();
        state.policy_journal = Some(Journal {
            wake,
            clusters,
            stale_peers: None,
        });
    }

    /// Makes the next read of the NetworkPolicy journal return all objects of every cluster again.
    pub fn repeat_policy_lists(&self) {
        let mut state = self.state();
        for name in Vec::from_iter(state.clusters.keys().cloned()) {
            if let Some(journal) = &mut state.policy_journal {
                journal.clusters.entry(name).or_default().is_new_list = true;
            }
        }
    }

    /// Stops recording changes that affect NetworkPolicies, so that reports no longer incur that
    /// cost.
    pub fn stop_policy_journal(&self) {
        self.state().policy_journal = None;
    }

    /// Returns the addresses that some node's policy rules still allow, although the pod that the
    /// rules were made for is no longer entitled to that access. A new pod with such an address
    /// would inherit the access, so the allocator assigns these addresses last. Returns `None` if
    /// there are none.
    pub fn stale_peers(&self) -> Option<Arc<HashSet<IpAddr>>> {
        self.state().policy_journal.as_ref()?.stale_peers.clone()
    }

    /// Replaces the set of addresses that [`Self::stale_peers`] returns.
    pub fn set_stale_peers(&self, addresses: HashSet<IpAddr>) {
        if let Some(journal) = &mut self.state().policy_journal {
            journal.stale_peers = (!addresses.is_empty()).then(|| Arc::new(addresses));
        }
    }

    /// Returns the age of the reported state of each cluster whose reporter sends NetworkPolicies.
    pub fn policy_ages_ms(&self) -> Vec<(ClusterName, u64)> {
        let state = self.state();
        let names = state
            .clusters
            .keys()
            .filter(|name| state.policy_list(name).is_some());
        let names = Vec::from_iter(names.cloned());
        drop(state);
        let with_age = |name| self.age_ms(&name).map(|age_ms| (name, age_ms));
        names.into_iter().filter_map(with_age).collect()
    }

    /// Returns the pods, namespaces and NetworkPolicies that have changed since the last call.
    /// Clusters whose reporter does not send NetworkPolicies are left out.
    pub fn take_policy_changes(&self) -> Vec<PolicyChanges> {
        let mut state = self.state();
        let journal = state.policy_journal.as_mut();
        let changed = journal.map(|journal| std::mem::take(&mut journal.clusters));
        let changes = changed
            .into_iter()
            .flatten()
            .filter_map(|(cluster, names)| {
                let list = state.policy_list(&cluster)?;
                Some(list.changes(cluster, names))
            });
        changes.collect()
    }

    /// Returns the cluster that `node` belongs to, for enforcing NetworkPolicies. Exactly one
    /// cluster with usable state must contain the node, and that cluster's NetworkPolicies must be
    /// reported. Otherwise returns `None`.
    pub fn policy_cluster_of(&self, node: &str) -> Option<ClusterName> {
        let now_ms = self.now_ms();
        let state = self.state();
        let (name, list) = state.cluster_of(node, now_ms)?;
        list.reports_policies.then(|| name.clone())
    }

    /// Returns the NetworkPolicies of every cluster that reports them, even if the data is stale.
    pub fn policy_lists(&self) -> Vec<PolicyList> {
        let now_ms = self.now_ms();
        let state = self.state();
        let lists = state.clusters.iter().filter_map(|(cluster, known)| {
            let list = state.policy_list(cluster)?;
            Some(PolicyList {
                cluster: cluster.clone(),
                mode: list.policy_mode,
                synced_ms_ago: now_ms.saturating_sub(list.synced_at_ms),
                is_stale: !matches!(known.usable(now_ms), Ok(Some(_))),
                policies: list.policies.values().cloned().collect(),
            })
        });
        lists.collect()
    }

    /// Returns a pod and its namespace's labels. Returns `None` if the pod is unknown or the
    /// cluster's NetworkPolicies are not reported.
    pub fn policy_pod(
        &self,
        cluster: &ClusterName,
        key: &PodKey,
    ) -> Option<(Arc<PodFact>, Option<Labels>)> {
        let state = self.state();
        let list = state.policy_list(cluster)?;
        let fact = list
            .pod_ips
            .with_owned_addresses_only(key, Arc::clone(list.pods.get(key)?));
        Some((fact, list.labels(key.0.as_str())))
    }

    /// Returns up to `limit` scheduled pods that need an address and pass the node and namespace
    /// filters. Returns none if the cluster's NetworkPolicies are not reported.
    pub fn policy_pods(
        &self,
        cluster: &ClusterName,
        wants_node: impl Fn(&str) -> bool,
        wants_namespace: impl Fn(&str) -> bool,
        limit: usize,
    ) -> Vec<Pod> {
        let state = self.state();
        let Some(list) = state.policy_list(cluster) else {
            return Vec::new();
        };
        let nodes = list
            .scheduled
            .iter()
            .filter(|(node, _)| wants_node(node) && list.nodes.get(*node).is_none_or(is_supported));
        let keys = nodes
            .flat_map(|(_, pods)| pods)
            .filter(|key| wants_namespace(key.0.as_str()));
        let found: Vec<_> = keys
            .filter_map(|key| Some((key.clone(), Arc::clone(list.pods.get(key)?))))
            .take(limit)
            .collect();
        drop(state);
        found.iter().map(|(key, fact)| fact.to_pod(key)).collect()
    }
}

impl FactsState {
    /// Returns the cluster that `node` belongs to, if exactly one cluster with usable state
    /// contains the node.
    ///
    /// A cluster that lists no nodes at all is also accepted, but only if it is the only known
    /// cluster. The rule is strict because a node must never receive another cluster's objects.
    pub(super) fn cluster_of(&self, node: &str, now_ms: u64) -> Option<(&ClusterName, &List)> {
        let mut naming = self.real_clusters().filter_map(|(name, known)| {
            let list = known.usable(now_ms).ok()??;
            let is_named = list.nodes.contains_key(node) || list.scheduled.contains_key(node);
            let is_only = list.nodes.len() == 0 && self.real_clusters().count() == 1;
            (is_named || is_only).then_some((name, list))
        });
        naming.next().filter(|_| naming.next().is_none())
    }

    fn policy_list(&self, cluster: &ClusterName) -> Option<&List> {
        let list = self.clusters.get(cluster)?.current.as_ref();
        list.filter(|list| list.reports_policies)
    }
}

impl List {
    fn labels(&self, namespace: &str) -> Option<Labels> {
        let fact = self.namespaces.get(namespace)?;
        Some(fact.labels.clone().into_iter().collect())
    }

    fn changes(&self, cluster: ClusterName, names: Names) -> PolicyChanges {
        let is_complete = names.is_new_list;
        let namespaces = select(&self.namespaces, names.namespaces, is_complete).into_iter();
        let labelled = namespaces.map(|(name, fact)| {
            (
                name,
                fact.map(|namespace| namespace.labels.into_iter().collect()),
            )
        });
        let mut pods = select(&self.pods, names.pods, is_complete);
        for (key, fact) in &mut pods {
            *fact = fact
                .take()
                .map(|fact| self.pod_ips.with_owned_addresses_only(key, fact));
        }
        PolicyChanges {
            cluster,
            is_complete,
            is_switched_off: self.policy_mode == NetworkPolicyMode::Off,
            pods,
            namespaces: labelled.collect(),
            policies: select(&self.policies, names.policies, is_complete),
        }
    }
}

fn select<K: Clone + Eq + std::hash::Hash, V: Clone>(
    facts: &ShardedMap<K, V>,
    keys: HashSet<K>,
    all: bool,
) -> Vec<(K, Option<V>)> {
    if all {
        facts
            .iter()
            .map(|(key, fact)| (key.clone(), Some(fact.clone())))
            .collect()
    } else {
        keys.iter()
            .map(|key| (key.clone(), facts.get(key).cloned()))
            .collect()
    }
}
