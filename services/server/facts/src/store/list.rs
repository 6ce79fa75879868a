//! Stores the pods, nodes, namespaces, workloads and NetworkPolicies of one Kubernetes cluster, as
//! sent on one stream of reports.

use super::addresses::Addresses;
use super::declared;
use super::named::Namers;
use super::network::FailedSandbox;
use super::pod_ips::PodIps;
use super::sharded::ShardedMap;
use super::vms::{self, Vms};
use super::workloads::Workload;
use super::{Lookup, OPERATOR_EPOCH_MIN, PodFact, invalid};
use crate::pod::Interners;
use berth_conventions::nodes::UNSUPPORTED;
use berth_domain::command::FactsVersion;
use berth_domain::id::{ClusterName, Namespace, NodeName, PodName};
use berth_domain::pod_networking::{Labels, NAMESPACE_NAME, Subject};
use berth_proto::v1;
use berth_proto::v1::facts_report::Report;
use berthd_replica::failure::Failure;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

/// The maximum number of objects of one kind stored per cluster. Kubernetes supports at most
/// 150,000 pods, so exceeding this limit indicates a faulty reporter.
pub(super) const FACTS_MAX: usize = 500_000;

/// The pods of one Kubernetes cluster, by namespace and name.
pub(super) type Pods = ShardedMap<(Namespace, PodName), Arc<PodFact>>;

/// One Kubernetes cluster's objects, built from a reporter's full list and the changes that it has
/// sent since.
#[derive(Default)]
pub(super) struct List {
    pub(super) epoch: u64,
    /// The name that the reporter gave for itself.
    pub(super) source: String,
    pub(super) version: u64,
    pub(super) last_report_ms: u64,
    pub(super) pods: Pods,
    /// The pods of the previous list, kept only while this list is being received. The rows of
    /// unchanged pods are reused from here, so that a new list does not double the memory use.
    pub(super) previous_pods: Pods,
    /// The nodes whose Node or pods have changed since [`super::Facts::take_changed_nodes`] was
    /// last called. `None` means that any node may have changed.
    pub(super) changed_nodes: Option<HashSet<String>>,
    pub(super) addresses: Addresses,
    pub(super) pod_ips: PodIps,
    /// Maps each node to the pods that are scheduled to it and need an address.
    pub(super) scheduled: HashMap<String, BTreeSet<(Namespace, PodName)>>,
    pub(super) nodes: ShardedMap<String, v1::NodeFact>,
    /// The nodes that were explicitly reported as deleted. This is stronger evidence than a node's
    /// absence from `nodes`.
    pub(super) gone_nodes: HashSet<String>,
    /// If a Node is not in this list, it has been missing for at least this long, as observed by
    /// the reporter. See [`v1::FactsHeartbeat::nodes_missing_ms`].
    pub(super) nodes_missing_ms: u64,
    /// The UIDs of deleted pods that had finished before their deletion. Force-deleted pods are not
    /// included, because their sandboxes may still be running.
    pub(super) ended_pods: HashSet<String>,
    pub(super) namespaces: ShardedMap<String, v1::NamespaceFact>,
    pub(super) workloads: ShardedMap<(String, String), Arc<Workload>>,
    /// Maps each Job to its pods. A Job may be reported after its pods, which must then be updated.
    pub(super) job_pods: HashMap<(String, String), HashSet<(Namespace, PodName)>>,
    pub(super) namers: Namers,
    pub(super) vms: Vms,
    pub(super) network: Option<v1::ClusterNetworkFact>,
    pub(super) failed_sandboxes: HashMap<(String, String), FailedSandbox>,
    /// The problems that the operator itself has detected, keyed by the name under which it
    /// reported them.
    pub(super) findings: ShardedMap<String, v1::FindingFact>,
    pub(super) declared: declared::Objects,
    pub(super) policies: ShardedMap<(String, String), Arc<v1::NetworkPolicyFact>>,
    /// True if the reporter sends NetworkPolicies. If false, an empty `policies` map does not mean
    /// that the cluster has none.
    pub(super) reports_policies: bool,
    pub(super) policy_mode: v1::NetworkPolicyMode,
    pub(super) synced_at_ms: u64,
    pub(super) is_synced: bool,
}

/// A pod together with its name and its namespace's labels. This is everything that a PodNetworking
/// rule needs to select the pod.
#[derive(Clone, Debug)]
pub struct NamedPod {
    pub cluster: ClusterName,
    pub namespace: Namespace,
    pub name: PodName,
    pub fact: Arc<PodFact>,
    pub namespace_labels: Arc<Labels>,
}

// === impl NamedPod ===

impl NamedPod {
    /// Returns the properties of the pod that a PodNetworking rule matches against.
    pub fn subject(&self) -> Subject<'_> {
        Subject {
            labels: &*self.fact,
            namespace: &self.namespace_labels,
            owner: &self.fact.owner,
        }
    }
}

// === impl List ===

impl List {
    pub(super) fn version(&self) -> FactsVersion {
        FactsVersion {
            epoch: self.epoch,
            version: self.version,
        }
    }

    pub(super) fn pod(&self, namespace: &Namespace, name: &PodName) -> Lookup {
        match self.pods.get(&(namespace.clone(), name.clone())) {
            Some(fact) => Lookup::Known(Arc::clone(fact), self.version()),
            None => Lookup::Gone(self.version()),
        }
    }

    /// Called when this list replaces the previous one (`before`). Carries over information that a
    /// fresh list lacks, such as which nodes were deleted and which pods have finished.
    pub(super) fn inherit_from(&mut self, before: Self) {
        self.previous_pods = Pods::default();
        let gone = before
            .gone_nodes
            .into_iter()
            .filter(|name| !self.nodes.contains_key(name));
        self.gone_nodes.extend(gone.collect::<Vec<_>>());
        self.ended_pods.extend(before.ended_pods);
        self.declared.inherit_from(before.declared);
        self.pod_ips.inherit_from(before.pod_ips);
    }

    /// Returns true if the node no longer exists in Kubernetes. `is_ours` must return true for
    /// nodes that are registered with Berth.
    ///
    /// A node whose deletion was reported is certainly gone. A node that is merely absent counts as
    /// gone only if the list contains some other registered node. Otherwise the list might cover a
    /// different set of nodes, or none at all.
    pub(super) fn has_lost_node(&self, name: &str, is_ours: impl Fn(&str) -> bool) -> bool {
        !self.nodes.contains_key(name)
            && (self.gone_nodes.contains(name) || self.nodes.keys().any(|name| is_ours(name)))
    }

    /// Returns a namespace's labels. They always include the label with the namespace's name, even
    /// if the namespace was not reported.
    pub(super) fn namespace(&self, namespace: &Namespace) -> Labels {
        namespace_labels(&self.namespaces, namespace)
    }

    pub(super) fn apply_report(
        &mut self,
        report: Report,
        interners: &mut Interners,
    ) -> Result<(), Failure> {
        match report {
            Report::Pod(pod) => self.take_pod(pod, interners),
            Report::Node(node) => {
                if node.gone {
                    self.nodes_missing_ms = 0;
                }
                let name = normalize_node_name(&node.name);
                self.mark_node_changed(&name);
                if !node.gone { self.gone_nodes.remove(&name); } else if self.gone_nodes.len() < FACTS_MAX { self.gone_nodes.insert(name.clone()); }
                put(&mut self.nodes, name, node.gone, node)
            }
            Report::Namespace(namespace) => {
                let gone = namespace.gone;
                put(
                    &mut self.namespaces,
                    namespace.name.clone(),
                    gone,
                    namespace,
                )
            }
            Report::Workload(object) if object.declared.is_some() => {
                self.declared.apply_report(object, self.last_report_ms);
                Ok(())
            }
            Report::Workload(object) if object.network.is_some() => {
                self.network = object.network;
                Ok(())
            }
            Report::Workload(object) if object.sandbox_failure.is_some() => {
                self.take_failed_sandbox(object);
                Ok(())
            }
            Report::Workload(v1::WorkloadFact {
                name,
                gone,
                finding: Some(finding),
                ..
            }) => put(&mut self.findings, name, gone, finding),
            Report::Workload(object) if vms::is_vm_object(&object) => {
                self.namers.record_workload(&object, interners);
                self.vms.apply_report(object)
            }
            Report::Workload(workload) => {
                let key = (workload.namespace.clone(), workload.name.clone());
                if !workload.gone {
                    self.set_parent(&key, &workload.owner, interners)?;
                }
                if self.synced_at_ms > 0 && workload.gone == self.workloads.contains_key(&key) {
                    self.declared.record_workload_change(&key, workload.gone);
                }
                self.namers.record_workload(&workload, interners);
                let gone = workload.gone;
                let row = Workload::from_report(workload, interners);
                put(&mut self.workloads, key, gone, Arc::new(row))
            }
            Report::NetworkPolicy(policy) => {
                let key = (policy.namespace.clone(), policy.name.clone());
                put(&mut self.policies, key, policy.gone, Arc::new(policy))
            }
            Report::Begin(_) => Err(invalid(
                "begin",
                "was sent twice in one stream of Kubernetes reports; this is a bug in berth-operator or the client that sent it".into(),
            )),
            // Services and EndpointSlices are stored by the `services` module.
            Report::Service(_) | Report::EndpointSlice(_) => Ok(()),
            Report::Synced(_) => Ok(()),
            Report::Heartbeat(heartbeat) => {
                self.nodes_missing_ms = heartbeat.nodes_missing_ms;
                Ok(())
            }
        }
    }

    /// Updates `scheduled`, the per-node index of pods that need an address, for a pod that has
    /// changed or is gone.
    fn schedule(&mut self, key: &(Namespace, PodName), gone: bool, fact: &PodFact) {
        if let Some(before) = self.pods.get(key)
            && let Some(pods) = self.scheduled.get_mut(before.node.as_str())
        {
            pods.remove(key);
            if pods.is_empty() {
                self.scheduled.remove(before.node.as_str());
            }
        }
        if !gone && !fact.no_address && !fact.node.is_empty() {
            let pods = self.scheduled.entry(fact.node.to_string()).or_default();
            pods.insert(key.clone());
        }
    }

    /// Handles a pod's deletion, and records its UID if the pod had finished.
    ///
    /// Normally, the kubelet reports that a pod has finished before Kubernetes deletes it. A forced
    /// deletion skips that step. In reports that a user sends manually, a deletion always means
    /// that the pod has finished.
    fn record_pod_deletion(&mut self, key: &(Namespace, PodName), uid: &str) {
        let before = self.pods.get(key);
        let has_ended = before.is_some_and(|fact| fact.uid == uid && fact.no_address);
        if !has_ended && self.epoch >= OPERATOR_EPOCH_MIN {
            if before.is_some() {
                // The pod was deleted while it was still running, so remove any earlier record that
                // it had finished. Such a record can exist if a restore of etcd brought the pod
                // back.
                self.ended_pods.remove(uid);
            }
            return;
        }
        if self.ended_pods.len() >= FACTS_MAX {
            // Forget the recorded pods to limit memory use. Their addresses have usually been
            // released long ago. Any that remain must wait for other proof that their pod has
            // ended.
            self.ended_pods.clear();
        }
        self.ended_pods.insert(uid.to_owned());
    }

    fn take_pod(&mut self, mut pod: v1::PodFact, interners: &mut Interners) -> Result<(), Failure> {
        let namespace = Namespace::new(&pod.namespace)
            .map_err(|error| invalid("pod.namespace", error.to_string()))?;
        let name =
            PodName::new(&pod.name).map_err(|error| invalid("pod.name", error.to_string()))?;
        let key = (namespace, name);
        let gone = pod.gone;
        if gone {
            self.record_pod_deletion(&key, &pod.uid);
        }
        if self.synced_at_ms > 0 && pod.owner.is_empty() && gone == self.pods.contains_key(&key) {
            let bare = (pod.namespace.clone(), format!("Pod/{}", pod.name));
            self.declared.record_workload_change(&bare, gone);
        }
        let labels = interners.intern_labels(std::mem::take(&mut pod.labels));
        let parent = self.resolve_parent(&key, &pod, &labels);
        let fact = PodFact::from_report(pod, labels, parent, interners);
        // Reuse the stored name, and also the stored row if the pod has not changed.
        let stored = self.pods.get_key_value(&key);
        let stored = stored.or_else(|| self.previous_pods.get_key_value(&key));
        let unchanged = stored.map(|(_, row)| row).filter(|row| ***row == fact);
        let fact = unchanged.map_or_else(|| Arc::new(fact), Arc::clone);
        let key = stored.map_or(key, |(stored_key, _)| stored_key.clone());
        self.store_pod(key, gone, fact)
    }

    /// Stores a pod's row, or removes it if `gone` is true. Updates every index of the pods.
    pub(super) fn store_pod(
        &mut self,
        key: (Namespace, PodName),
        gone: bool,
        fact: Arc<PodFact>,
    ) -> Result<(), Failure> {
        if let Some(before) = self.pods.get(&key).cloned() {
            self.mark_node_changed(&before.node);
        }
        self.mark_node_changed(&fact.node);
        self.index_job_pod(&key, gone, &fact);
        self.schedule(&key, gone, &fact);
        let present = (!gone).then_some(&fact);
        self.index_pod_ips(&key, present);
        self.addresses.record_pod(&key, present);
        self.namers.record_pod(&key, present);
        put(&mut self.pods, key, gone, fact)
    }
}

/// Normalizes a node name to the form in which Berth compares names. Kubernetes already uses this
/// form, but manual reports may not.
pub(super) fn normalize_node_name(node: &str) -> String {
    NodeName::parse_lenient(node).map_or_else(|_| node.to_owned(), |name| name.to_string())
}

pub(super) fn namespace_labels(
    all: &ShardedMap<String, v1::NamespaceFact>,
    namespace: &Namespace,
) -> Labels {
    let fact = all.get(namespace.as_str());
    let reported = fact.into_iter().flat_map(|fact| fact.labels.clone());
    reported
        .chain([(NAMESPACE_NAME.to_owned(), namespace.to_string())])
        .collect()
}

/// Returns false for a virtual or Windows node, whose pods never request addresses from Berth.
pub(super) fn is_supported(node: &v1::NodeFact) -> bool {
    let label = |key: &str| node.labels.get(key).map(String::as_str);
    !UNSUPPORTED
        .iter()
        .any(|(key, value)| label(key) == Some(*value))
}

fn put<K: Clone + Eq + std::hash::Hash, V: Clone>(
    facts: &mut ShardedMap<K, V>,
    key: K,
    gone: bool,
    fact: V,
) -> Result<(), Failure> {
    if gone {
        facts.remove(&key);
        return Ok(());
    }
    if facts.len() >= FACTS_MAX && !facts.contains_key(&key) {
        return Err(invalid(
            "report",
            format!(
                "berth-operator reported more than {FACTS_MAX} Kubernetes objects of one kind, which is the server's limit \
                 and cannot be raised; delete those that you no longer need"
            ),
        ));
    }
    facts.insert(key, fact);
    Ok(())
}
