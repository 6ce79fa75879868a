//! The facts that NetworkPolicies need, and a journal of their changes. Under the store's lock this only copies names and pointers.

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

/// The names of what has changed. An object that changes many times before the reader looks is in it once.
pub(super) struct Journal {
    wake: Arc<Notify>,
    clusters: HashMap<ClusterName, Names>,
    /// The reader's result for the actors. It ends with the journal, because nobody would update it.
    stale_peers: Option<Arc<HashSet<IpAddr>>>,
}

#[derive(Default)]
struct Names {
    is_new_list: bool,
    pods: HashSet<PodKey>,
    namespaces: HashSet<String>,
    policies: HashSet<PolicyKey>,
}

/// The present state of one cluster's changed objects. None = gone.
#[derive(Debug)]
pub struct PolicyChanges {
    /// The Kubernetes cluster that has these objects.
    pub cluster: ClusterName,
    /// What it does not name does not exist.
    pub is_complete: bool,
    /// The cluster has chosen not to enforce NetworkPolicies.
    pub is_switched_off: bool,
    /// The pods, also those without an address. Each lacks the addresses that another pod has taken over.
    pub pods: Vec<(PodKey, Option<Arc<PodFact>>)>,
    /// Each changed namespace's name and labels.
    pub namespaces: Vec<(String, Option<Labels>)>,
    /// By namespace and name.
    pub policies: Vec<(PolicyKey, Option<Arc<NetworkPolicyFact>>)>,
}

/// A cluster whose last complete list has its NetworkPolicies.
#[derive(Debug)]
pub struct PolicyList {
    /// The Kubernetes cluster that has these objects.
    pub cluster: ClusterName,
    /// The cluster's choice.
    pub mode: NetworkPolicyMode,
    /// Since the list was complete.
    pub synced_ms_ago: u64,
    /// Its source has been silent for too long.
    pub is_stale: bool,
    /// In no order.
    pub policies: Vec<Arc<NetworkPolicyFact>>,
}

impl PodFact {
    /// As the model of NetworkPolicies has it.
    pub fn to_pod(&self, (namespace, name): &PodKey) -> Pod {
        Pod {
            namespace: namespace.to_string(),
            name: name.to_string(),
            uid: self.uid.clone(),
            node: self.node.clone(),
            labels: Arc::clone(&self.labels),
            ports: self.ports.clone(),
            unconfined: self.unconfined.clone(),
        }
    }
}

impl Journal {
    /// Notes a report that `known` has yet to take. A list counts only once it is complete.
    pub(super) fn note(&mut self, cluster: &ClusterName, report: &Report, known: &Cluster) {
        if known.coming.is_some() != matches!(report, Report::Synced(_)) {
            return;
        }
        let names = self.clusters.entry(cluster.clone()).or_default();
        match report {
            Report::Synced(_) => names.is_new_list = true,
            Report::Pod(pod) => {
                let (namespace, name) = (Namespace::new(&pod.namespace), PodName::new(&pod.name));
                if let Some(key) = namespace.ok().zip(name.ok()) {
                    names
                        .pods
                        .extend(known.current.iter().flat_map(|list| list.rivals(&key)));
                    names.pods.insert(key);
                }
            }
            Report::Namespace(one) => drop(names.namespaces.replace(one.name.clone())),
            Report::NetworkPolicy(one) => drop(
                names
                    .policies
                    .replace((one.namespace.clone(), one.name.clone())),
            ),
            // A waiting node may have been named, or stale facts be fresh again.
            _ => {}
        }
        self.wake.notify_one();
    }
}

impl Facts {
    /// Starts the journal, with every cluster's whole list. `wake` is notified of each change.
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

    /// Puts every cluster's whole list into the journal again.
    pub fn repeat_policy_lists(&self) {
        let mut state = self.state();
        for name in Vec::from_iter(state.clusters.keys().cloned()) {
            if let Some(journal) = &mut state.policy_journal {
                journal.clusters.entry(name).or_default().is_new_list = true;
            }
        }
    }

    /// From now on changes cost nothing.
    pub fn stop_policy_journal(&self) {
        self.state().policy_journal = None;
    }

    /// The addresses that some node still admits for a pod that has lost its rights, if there are any. They are handed out last.
    pub fn stale_peers(&self) -> Option<Arc<HashSet<IpAddr>>> {
        self.state().policy_journal.as_ref()?.stale_peers.clone()
    }

    /// Replaces [`Self::stale_peers`].
    pub fn set_stale_peers(&self, addresses: HashSet<IpAddr>) {
        if let Some(journal) = &mut self.state().policy_journal {
            journal.stale_peers = (!addresses.is_empty()).then(|| Arc::new(addresses));
        }
    }

    /// The age of each list that has its cluster's NetworkPolicies.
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

    /// What has changed since the last call. A source that does not report NetworkPolicies changes nothing.
    pub fn take_policy_changes(&self) -> Vec<PolicyChanges> {
        let mut state = self.state();
        let journal = state.policy_journal.as_mut();
        let changed = journal.map(|one| std::mem::take(&mut one.clusters));
        let changes = changed
            .into_iter()
            .flatten()
            .filter_map(|(cluster, names)| {
                let list = state.policy_list(&cluster)?;
                Some(list.changes(cluster, names))
            });
        changes.collect()
    }

    /// The one cluster whose fresh facts have this node and its NetworkPolicies.
    pub fn policy_cluster_of(&self, node: &str) -> Option<ClusterName> {
        let now_ms = self.now_ms();
        let state = self.state();
        let (name, list) = state.cluster_of(node, now_ms)?;
        list.reports_policies.then(|| name.clone())
    }

    /// Of all clusters, however old.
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

    /// A pod of such a list, and its namespace's labels.
    pub fn policy_pod(
        &self,
        cluster: &ClusterName,
        key: &PodKey,
    ) -> Option<(Arc<PodFact>, Option<Labels>)> {
        let state = self.state();
        let list = state.policy_list(cluster)?;
        let fact = list.pod_ips.owned(key, Arc::clone(list.pods.get(key)?));
        Some((fact, list.labels(key.0.as_str())))
    }

    /// Up to `limit` scheduled pods of such a list that need an address, and whose node and namespace are wanted.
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
        let found = keys.filter_map(|key| Some((key.clone(), Arc::clone(list.pods.get(key)?))));
        let found: Vec<_> = found.take(limit).collect();
        drop(state);
        found.iter().map(|(key, fact)| fact.to_pod(key)).collect()
    }
}

impl FactsState {
    /// The one cluster whose fresh facts have this node. A node must never get another cluster's objects, so a list that does not
    /// name it counts only if it names no nodes, and no other cluster is known.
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
        let labelled =
            namespaces.map(|(name, fact)| (name, fact.map(|one| one.labels.into_iter().collect())));
        let mut pods = select(&self.pods, names.pods, is_complete);
        for (key, fact) in &mut pods {
            *fact = fact.take().map(|fact| self.pod_ips.owned(key, fact));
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
    match all {
        true => facts
            .iter()
            .map(|(key, fact)| (key.clone(), Some(fact.clone())))
            .collect(),
        false => keys
            .iter()
            .map(|key| (key.clone(), facts.get(key).cloned()))
            .collect(),
    }
}
