//! Stores the state that is reported for each Kubernetes cluster, called its "facts". A reporter
//! (usually the operator) sends a full list of objects, and then incremental changes.
//!
//! Two numbers put the reports in order. The epoch tells a newer reporter from an older one, and
//! the version orders the reports of one reporter.

mod addresses;
pub mod age;
mod changed_nodes;
pub mod declared;
pub mod departure;
mod findings;
pub mod list;
mod load_test;
pub mod named;
pub mod namespaces;
pub mod network;
mod observed;
pub mod place;
pub mod pod_ips;
pub mod policies;
mod reporters;
pub mod scheduling;
pub mod services;
mod sharded;
mod snapshot;
pub mod stamp;
mod stranded;
mod unreachable;
pub mod vms;
pub mod waiting;
pub mod workloads;

#[cfg(test)]
mod tests;

use crate::pod::{Interners, PodFact};
use age::Age;
use berth_actors::Clock;
use berth_domain::command::FactsVersion;
use berth_domain::id::{ClaimName, ClusterName, Namespace, PodIdentity, PodName};
use berth_domain::outcome::Refusal;
use berth_domain::pod_networking::Labels;
use berth_proto::v1;
use berth_proto::v1::facts_report::Report;
use berthd_replica::failure::Failure;
use list::{List, NamedPod};
use observed::Observed;
use parking_lot::{Mutex, MutexGuard};
use policies::Journal;
use reporters::Expectation;
use services::Services;
use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::sync::Arc;
use tokio::sync::watch;

/// The default age after which the reported Kubernetes state is too stale to base decisions on.
pub const STALE_AFTER_MS: u64 = 120_000;
/// The Kubernetes state counts as fresh if the last report is at most this old. The operator
/// reports at least every ten seconds. After a longer pause, we cannot assume that nothing has
/// changed.
const FRESH_MS: u64 = 30_000;
/// Epochs from this value up belong to operators. An epoch is the number that tells a newer
/// reporter of Kubernetes state from an older one. An operator's epoch contains the fencing token
/// of its Lease. Other reporters use milliseconds since 1970 or small numbers, which are always
/// lower.
pub const OPERATOR_EPOCH_MIN: u64 = 1 << 42;

/// The result of looking up a pod in the reported Kubernetes state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Lookup {
    /// Nothing reports the state of this Kubernetes cluster, so the caller must decide without it.
    NoSource,
    /// The cluster has a reporter, but its state is still loading or is stale. Contains a
    /// human-readable reason.
    Missing(String),
    /// The cluster's state is fully loaded, and the pod does not exist.
    Gone(FactsVersion),
    Known(Arc<PodFact>, FactsVersion),
}

/// Evidence from Kubernetes that a node's pods are no longer running.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NodeGone {
    /// An administrator has set the taint node.kubernetes.io/out-of-service.
    OutOfService(String, FactsVersion),
    /// The Node object does not exist.
    Gone(String, FactsVersion),
}

/// The state of a node as reported from Kubernetes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kubelet {
    /// There is no recent information about the node.
    Unknown,
    /// The node exists in Kubernetes.
    Present {
        /// True if the Node is Ready, which means that its kubelet is reporting to Kubernetes.
        is_ready: bool,
        /// The node's current boot ID. Empty if it was not reported.
        boot: String,
    },
    /// The Node was deleted, or an administrator has marked it as out of service.
    ///
    /// If a node is simply missing from the reported list, that does not always mean that it was
    /// deleted. The list might cover a different set of nodes, or none at all. So the node only
    /// counts as deleted if the list contains other nodes that are registered with Berth.
    Gone,
}

/// The leader's store of the state reported for all Kubernetes clusters: pods, nodes, Services and
/// so on. Clones share the same data.
#[derive(Clone)]
pub struct Facts {
    inner: Arc<Inner>,
}

struct Inner {
    clock: Arc<dyn Clock>,
    state: Mutex<FactsState>,
}

#[derive(Default)]
struct FactsState {
    leading: bool,
    stale_after_ms: u64,
    default_pool: Option<String>,
    allows_few_pods: bool,
    sessions: u64,
    /// Counts the changes to the stored objects. See [`stamp::Stamp`].
    changes: u64,
    clusters: HashMap<ClusterName, Cluster>,
    /// Records recent changes that affect NetworkPolicies. `None` while no node is watching
    /// NetworkPolicies.
    policy_journal: Option<Journal>,
    /// Notifies the streams that are waiting for their node to appear or change in the reported
    /// Kubernetes state.
    nodes_changed: watch::Sender<()>,
    observed: Observed,
    /// Called when a cluster's reported state becomes usable, after it was missing or stale, and
    /// when its reports are no longer expected.
    on_usable: Option<OnUsable>,
    /// Called with the node's name when a pod is scheduled to that node.
    on_scheduled: Option<OnScheduled>,
    /// Called when a node is reported as deleted or out of service, or when a virtual machine has
    /// moved.
    on_node_gone: Option<OnNodeGone>,
}

type OnScheduled = Box<dyn Fn(&str) + Send>;
type OnNodeGone = Box<dyn Fn() + Send>;
type OnUsable = Box<dyn Fn(&ClusterName) + Send>;

#[derive(Default)]
struct Cluster {
    stale_after_ms: u64,
    /// The number of the only stream that may currently report for this cluster.
    session: u64,
    epoch: u64,
    /// The highest epoch with which an operator has opened a stream. An operator's epoch contains
    /// the fencing token of its Lease. The value can decrease if that operator stopped responding
    /// and one with a lower epoch took over.
    highest_operator_epoch: u64,
    /// The last complete list of the cluster's objects, which answers all queries. `None` until the
    /// first list is complete.
    current: Option<List>,
    /// The list that is still being received. It replaces `current` once it is complete.
    incoming: Option<List>,
    interners: Interners,
    services: Services,
    age: Age,
    expected: Expectation,
    /// True if the reporter closed its stream cleanly.
    ended: bool,
    /// True while the reporter's stream is open.
    is_connected: bool,
}

/// One open stream on which a reporter (usually the operator) sends the state of a Kubernetes
/// cluster.
#[derive(Debug)]
pub struct Session {
    facts: Facts,
    cluster: ClusterName,
    number: u64,
}

/// Summary statistics about one Kubernetes cluster's reported state, for the console and for
/// metrics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observation {
    /// The Kubernetes cluster that these statistics describe.
    pub cluster: ClusterName,
    /// The number of pods in the last complete list.
    pub pods: usize,
    pub nodes: usize,
    pub namespaces: usize,
    pub workloads: usize,
    /// The time since the API server last confirmed that the list is up to date. `None` if there is
    /// no complete list yet.
    pub age_ms: Option<u64>,
}

// === impl Facts ===

impl Facts {
    /// Creates an empty store. It rejects all reports until [`Facts::lead`] is called.
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        let state = Mutex::new(FactsState {
            stale_after_ms: STALE_AFTER_MS,
            ..FactsState::default()
        });
        Self {
            inner: Arc::new(Inner { clock, state }),
        }
    }

    /// Sets the age after which reported Kubernetes state is too stale to use. Clusters that are
    /// already known keep their previous limit.
    pub fn expire_after(&self, stale_after_ms: u64) {
        self.state().stale_after_ms = stale_after_ms;
    }

    /// Opens a stream of reports for a Kubernetes cluster. Fails unless this server is the leader.
    ///
    /// Each cluster has only one stream at a time. A stream with a higher epoch replaces the
    /// current one, and a stream with a lower epoch is refused.
    ///
    /// There is an exception for a reporter that a user starts manually, whose epoch is always
    /// lower than an operator's. It may replace a stream that has ended or stopped reporting.
    pub fn begin(&self, begin: &v1::FactsBegin) -> Result<Session, Failure> {
        let cluster = ClusterName::new(&begin.cluster)
            .map_err(|error| invalid("begin.cluster", error.to_string()))?;
        let mut state = self.state();
        if !state.leading {
            return Err(Failure::NotLeader {
                leader_endpoint: None,
            });
        }
        if begin.epoch == 0 {
            return Err(invalid("begin.epoch", "must be at least 1".into()));
        }
        state.sessions += 1;
        let number = state.sessions;
        let stale_after_ms = state.stale_after_ms;
        let known = state
            .clusters
            .entry(cluster.clone())
            .or_insert_with(|| Cluster::new(stale_after_ms));
        let now_ms = self.inner.clock.now_ms();
        known.check_begin(begin.epoch, now_ms)?;
        known.session = number;
        known.epoch = begin.epoch;
        if begin.epoch >= OPERATOR_EPOCH_MIN {
            known.highest_operator_epoch = begin.epoch;
        }
        known.ended = false;
        known.expected.record_report(begin.epoch);
        known.is_connected = true;
        known.age.begin(begin.age_ms, now_ms);
        known.services.begin(begin.reports_services);
        let previous_pods = known.current.as_ref().map(|list| list.pods.clone());
        known.incoming = Some(List {
            previous_pods: previous_pods.unwrap_or_default(),
            epoch: begin.epoch,
            source: begin.source.clone(),
            last_report_ms: now_ms,
            reports_policies: begin.reports_network_policies,
            policy_mode: begin.network_policy_mode(),
            ..List::default()
        });
        let facts = self.clone();
        Ok(Session {
            facts,
            cluster,
            number,
        })
    }

    /// Looks up a pod in the current Kubernetes state.
    pub fn pod(&self, cluster: &ClusterName, namespace: &Namespace, name: &PodName) -> Lookup {
        let now_ms = self.inner.clock.now_ms();
        let state = self.state();
        let Some(known) = state.clusters.get(cluster) else {
            return Lookup::NoSource;
        };
        match known.usable(now_ms) {
            Ok(Some(list)) => list.pod(namespace, name),
            Ok(None) => Lookup::NoSource,
            Err(reason) => Lookup::Missing(reason),
        }
    }

    /// Returns true if the kubelet has reported that the pod has finished. Deletion of the Pod
    /// object alone does not prove that its containers have stopped.
    pub fn has_ended(&self, cluster: &ClusterName, pod: &PodIdentity) -> bool {
        let state = self.state();
        let known = state.clusters.get(cluster);
        let Some(list) = known.and_then(|known| known.current.as_ref()) else {
            return false;
        };
        let fact = list.pods.get(&(pod.namespace.clone(), pod.name.clone()));
        let uid = pod.uid.as_str();
        // Check the pod's current state first, and the set of finished pods only if the pod is not
        // listed. A restore of etcd can bring a finished pod back, and its kubelet then starts it
        // again.
        match fact.filter(|fact| fact.uid == uid) {
            Some(fact) => fact.no_address,
            None => list.ended_pods.contains(uid),
        }
    }

    /// Returns the last reported state of the pod with exactly this UID, even if that state is
    /// stale. Stale data is still useful for reading the pod's annotations, because they were set
    /// before its sandbox was created.
    pub fn last_known_pod(&self, cluster: &ClusterName, pod: &PodIdentity) -> Option<Arc<PodFact>> {
        let state = self.state();
        let list = state.clusters.get(cluster)?.current.as_ref()?;
        let fact = list.pods.get(&(pod.namespace.clone(), pod.name.clone()))?;
        let is_same_pod = !fact.uid.is_empty() && fact.uid == pod.uid.as_str();
        is_same_pod.then(|| Arc::clone(fact))
    }

    /// Returns true if the list of pods is up to date for an ADD that arrived at `since_ms`. A pod
    /// that is missing from the list can then be assumed not to exist.
    ///
    /// If an operator sends the list, it must have reported since that time. An open stream is not
    /// enough, because a stream stays open for a while after the operator's machine has died.
    pub fn is_complete(&self, cluster: &ClusterName, since_ms: u64) -> bool {
        let state = self.state();
        let known = state.clusters.get(cluster);
        known.is_some_and(|known| {
            let list = known.current.as_ref();
            let has_reported = list.is_some_and(|list| list.last_report_ms >= since_ms);
            known.is_connected
                && known.incoming.is_none()
                && (has_reported || known.epoch < OPERATOR_EPOCH_MIN)
        })
    }

    /// Returns true if a report for `cluster` has arrived at or after `since_ms`.
    pub fn has_reported_since(&self, cluster: &ClusterName, since_ms: u64) -> bool {
        let state = self.state();
        let known = state.clusters.get(cluster);
        let list = known.and_then(|known| known.current.as_ref());
        list.is_some_and(|list| list.last_report_ms >= since_ms)
    }

    /// Returns the version of the last report for `cluster`, even if that report is stale. Returns
    /// `None` if the cluster has no reporter.
    ///
    /// If this leader has no complete list yet, the returned epoch is 0. That happens, for example,
    /// if only the previous leader has received reports.
    pub fn last_version(&self, cluster: &ClusterName) -> Option<FactsVersion> {
        let now_ms = self.inner.clock.now_ms();
        let state = self.state();
        let known = state.clusters.get(cluster)?;
        if matches!(known.usable(now_ms), Ok(None)) {
            return None;
        }
        let epoch = 0;
        let version = 1;
        let last = known.current.as_ref().map(List::version);
        Some(last.unwrap_or(FactsVersion { epoch, version }))
    }

    /// Returns the sorted names of the clusters that have a reporter, or are waiting for one to
    /// reconnect.
    pub fn clusters_with_source(&self) -> Vec<ClusterName> {
        let now_ms = self.inner.clock.now_ms();
        let state = self.state();
        let known = state.real_clusters();
        let clusters_with_source =
            known.filter(|(_, known)| !matches!(known.usable(now_ms), Ok(None)));
        let mut names: Vec<ClusterName> =
            clusters_with_source.map(|(name, _)| name.clone()).collect();
        names.sort();
        names
    }

    /// Looks up the pod that a claim (a static address reservation) belongs to. Returns `None` if
    /// the claim is not tied to one pod name, because different pods can use it in turn.
    pub fn pod_of_claim(&self, name: &ClaimName) -> Option<Lookup> {
        Some(self.pod(&name.cluster, &name.namespace, name.pod()?))
    }

    /// Returns a namespace's labels, and whether the namespace was in the reported list. The labels
    /// include the one that holds the namespace's name. They are empty if the cluster's state is
    /// unavailable.
    pub fn namespace(&self, cluster: &ClusterName, namespace: &Namespace) -> (Labels, bool) {
        let now_ms = self.inner.clock.now_ms();
        let state = self.state();
        let known = state.clusters.get(cluster);
        let list = known.and_then(|known| known.usable(now_ms).ok().flatten());
        list.map_or_else(Default::default, |list| {
            let is_named = list.namespaces.contains_key(namespace.as_str());
            (list.namespace(namespace), is_named)
        })
    }

    /// Records the pod annotations that the container runtime sent with an ADD.
    pub fn record_annotations(
        &self,
        cluster: &ClusterName,
        pod: &PodIdentity,
        annotations: &BTreeMap<String, String>,
    ) {
        if !cluster.is_load_test() {
            let mut state = self.state();
            state.changes += 1;
            state.observed.record_annotations(cluster, pod, annotations);
        }
    }

    /// Returns evidence that a node's pods are gone, if the current Kubernetes state contains any.
    ///
    /// `is_ours` must return true for the names of nodes that are registered with Berth.
    /// [`Kubelet::Gone`] explains how it is used.
    pub fn node_gone_evidence(
        &self,
        cluster: &ClusterName,
        name: &str,
        is_ours: impl Fn(&str) -> bool,
    ) -> Option<NodeGone> {
        let now_ms = self.inner.clock.now_ms();
        let state = self.state();
        let list = state.clusters.get(cluster)?.usable(now_ms).ok()??;
        let source = list.source.clone();
        let version = list.version();
        match list.nodes.get(name) {
            Some(node) if node.out_of_service => Some(NodeGone::OutOfService(source, version)),
            Some(_) => None,
            None => {
                let is_gone = list.has_lost_node(name, is_ours);
                is_gone.then_some(NodeGone::Gone(source, version))
            }
        }
    }

    /// Returns the state of a node in Kubernetes, or `Unknown` if no report has arrived in the last
    /// 30 s. `is_ours` must return true for nodes that are registered with Berth.
    pub fn kubelet(
        &self,
        cluster: &ClusterName,
        name: &str,
        is_ours: impl Fn(&str) -> bool,
    ) -> Kubelet {
        let now_ms = self.inner.clock.now_ms();
        let state = self.state();
        let list = state
            .clusters
            .get(cluster)
            .and_then(|known| known.usable(now_ms).ok().flatten());
        let is_fresh = |list: &&List| now_ms <= list.last_report_ms + FRESH_MS;
        let Some(list) = list.filter(is_fresh) else {
            return Kubelet::Unknown;
        };
        match list.nodes.get(name) {
            Some(node) if node.out_of_service => Kubelet::Gone,
            Some(node) => Kubelet::Present {
                is_ready: node.ready,
                boot: node.boot_id.clone(),
            },
            None if list.has_lost_node(name, is_ours) => Kubelet::Gone,
            None => Kubelet::Unknown,
        }
    }

    /// Returns true if the node is gone from every Kubernetes cluster that has reported in the last
    /// 30 s. Returns false if no cluster has reported in that time.
    pub fn has_lost_node(&self, name: &str, is_ours: impl Fn(&str) -> bool + Copy) -> bool {
        let now_ms = self.inner.clock.now_ms();
        let state = self.state();
        let mut lists = state
            .real_clusters()
            .map(|(_, known)| known)
            .filter_map(|known| known.usable(now_ms).ok().flatten())
            .filter(|list| now_ms <= list.last_report_ms + FRESH_MS)
            .peekable();
        lists.peek().is_some() && lists.all(|list| list.has_lost_node(name, is_ours))
    }

    /// Returns the pods that are scheduled to `node` and need an address, from all clusters whose
    /// reported state is usable.
    pub fn scheduled(&self, node: &str) -> Vec<(ClusterName, Namespace, PodName)> {
        let now_ms = self.inner.clock.now_ms();
        let state = self.state();
        let mut found = Vec::new();
        for (cluster, known) in &state.clusters {
            let Ok(Some(list)) = known.usable(now_ms) else {
                continue;
            };
            let pods = list.scheduled.get(node).into_iter().flatten();
            found.extend(
                pods.map(|(namespace, name)| (cluster.clone(), namespace.clone(), name.clone())),
            );
        }
        found.sort();
        found
    }

    pub fn observe(&self) -> Vec<Observation> {
        let now_ms = self.inner.clock.now_ms();
        let state = self.state();
        let mut seen: Vec<Observation> = state
            .clusters
            .iter()
            .map(|(name, known)| known.observe(name, now_ms))
            .collect();
        seen.sort_by(|left, right| left.cluster.cmp(&right.cluster));
        seen
    }

    /// Resets the store when this server becomes the leader.
    ///
    /// `inherited` lists the clusters that had a reporter before the ledger could record that. Call
    /// [`Self::sync_reporters`] next, to add those that the ledger records.
    pub fn lead(&self, inherited: impl IntoIterator<Item = ClusterName>) {
        let now_ms = self.inner.clock.now_ms();
        let mut state = self.state();
        state.leading = true;
        state.changes += 1;
        let stale_after_ms = state.stale_after_ms;
        let expected = inherited.into_iter().map(|name| {
            let cluster = Cluster {
                expected: Expectation::inherited(now_ms),
                ..Cluster::new(stale_after_ms)
            };
            (name, cluster)
        });
        state.clusters = expected.collect();
        state.observed = Observed::default();
    }

    /// Clears the store when this server loses the leadership. All streams are refused from then
    /// on.
    pub fn resign(&self) {
        let mut state = self.state();
        state.leading = false;
        state.clusters.clear();
    }

    /// Sets the callback that runs when a cluster's reported state becomes usable, or its reports
    /// are no longer expected. It runs under the store's lock, so it must be quick and must not
    /// call into the store.
    pub fn on_usable(&self, call: impl Fn(&ClusterName) + Send + 'static) {
        self.state().on_usable = Some(Box::new(call));
    }

    /// Sets the callback that runs when a pod is scheduled to a node. It runs under the store's
    /// lock, so it must be quick and must not call into the store.
    pub fn on_scheduled(&self, call: impl Fn(&str) + Send + 'static) {
        self.state().on_scheduled = Some(Box::new(call));
    }

    /// Sets the callback that runs when a node is deleted or marked out of service, or when a
    /// virtual machine has moved. It runs under the store's lock, so it must be quick and must not
    /// call into the store.
    pub fn on_node_gone(&self, call: impl Fn() + Send + 'static) {
        self.state().on_node_gone = Some(Box::new(call));
    }

    /// Returns the current time on the monotonic clock that is used to measure the age of reports.
    pub fn now_ms(&self) -> u64 {
        self.inner.clock.now_ms()
    }

    fn state(&self) -> MutexGuard<'_, FactsState> {
        self.inner.state.lock()
    }
}

impl fmt::Debug for Facts {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_list().entries(self.observe()).finish()
    }
}

// === impl Session ===

impl Session {
    /// Applies one report from the stream, and returns the version to acknowledge to the sender.
    pub fn report(&mut self, message: v1::FactsReport) -> Result<u64, Failure> {
        let now_ms = self.facts.inner.clock.now_ms();
        let state = &mut *self.facts.state();
        if !state.leading {
            return Err(Failure::NotLeader {
                leader_endpoint: None,
            });
        }
        let known = state
            .clusters
            .get_mut(&self.cluster)
            .filter(|known| known.session == self.number);
        let Some(known) = known else {
            return Err(invalid(
                "begin",
                "another berth-operator or `berthctl facts report` has taken over reporting for this cluster; \
                 if this repeats, two are running at once, so stop one".into(),
            ));
        };
        let was_usable = matches!(known.usable(now_ms), Ok(Some(_)));
        known.expected.record_report(known.epoch);
        let version = message.version;
        let node = match &message.report {
            Some(Report::Pod(pod)) if !pod.gone && !pod.no_address => pod.node.clone(),
            _ => String::new(),
        };
        let reports_node_gone = matches!(
            &message.report,
            Some(Report::Node(node)) if node.gone || node.out_of_service
        ) || message.report.as_ref().is_some_and(vms::ends_a_migration);
        if let Some((journal, report)) = state.policy_journal.as_mut().zip(message.report.as_ref())
        {
            journal.record(&self.cluster, report, known);
        }
        state.changes += u64::from(!matches!(message.report, Some(Report::Heartbeat(_))));
        let names_nodes = matches!(message.report, Some(Report::Node(_) | Report::Synced(_)));
        known.apply_report(message, now_ms)?;
        if known.incoming.is_none() && (names_nodes || !was_usable) {
            state.nodes_changed.send_replace(());
        }
        if !was_usable
            && matches!(known.usable(now_ms), Ok(Some(_)))
            && let Some(call) = &state.on_usable
        {
            call(&self.cluster);
        }
        if let Some(call) = &state.on_scheduled
            && !node.is_empty()
        {
            call(&node);
        }
        if let Some(call) = &state.on_node_gone
            && reports_node_gone
        {
            call();
        }
        Ok(version)
    }

    /// Records that the reporter closed its stream cleanly. Its data stays valid until it becomes
    /// stale. An operator is expected to return, but any other reporter is not.
    pub fn end(self) {
        let state = &mut *self.facts.state();
        if let Some(known) = state.clusters.get_mut(&self.cluster)
            && known.session == self.number
        {
            known.ended = true;
            if known.expected.record_end()
                && let Some(call) = &state.on_usable
            {
                call(&self.cluster);
            }
        }
    }
}

impl Drop for Session {
    /// Marks the cluster's reporter as disconnected, however the stream ended, since no more
    /// reports can arrive on it.
    fn drop(&mut self) {
        let mut state = self.facts.state();
        if let Some(known) = state.clusters.get_mut(&self.cluster)
            && known.session == self.number
        {
            known.is_connected = false;
            known.services.wake();
            if self.cluster.is_load_test() {
                state.end_load_test(&self.cluster, self.facts.now_ms());
            }
        }
    }
}

// === impl Cluster ===

impl Cluster {
    fn new(stale_after_ms: u64) -> Self {
        Self {
            stale_after_ms,
            ..Self::default()
        }
    }

    /// Checks whether a new stream with this `epoch` may replace the cluster's current stream.
    fn check_begin(&self, epoch: u64, now_ms: u64) -> Result<(), Failure> {
        let lists = self.current.iter().chain(&self.incoming);
        let last = lists.max_by_key(|list| list.last_report_ms);
        let silent_ms = last.map_or(0, |list| now_ms.saturating_sub(list.last_report_ms));
        let is_over = self.ended || silent_ms > self.stale_after_ms;
        let newest = if epoch >= OPERATOR_EPOCH_MIN {
            // If the previous operator has stopped reporting, accept any epoch. An epoch contains
            // the Lease's fencing token, and a restore of etcd can lower that token. Accepting it
            // is safe, because a deposed operator exits before its Lease expires. An operator that
            // still connects must therefore hold the Lease.
            if silent_ms > self.stale_after_ms {
                0
            } else {
                self.highest_operator_epoch
            }
        } else if is_over {
            0
        } else {
            self.epoch
        };
        if epoch >= newest {
            return Ok(());
        }
        let source = last.map_or("", |list| list.source.as_str());
        let reason = format!(
            "{epoch} is older than {newest}: another reporter ({source}) last reported for this cluster {} s ago; stop it, or wait until it \
             has sent nothing for {} s",
            silent_ms / 1_000,
            self.stale_after_ms / 1_000
        );
        Err(invalid("begin.epoch", reason))
    }

    /// Returns the cluster's list of objects if it is complete and not stale. Returns `Ok(None)` if
    /// the cluster has no reporter. If it has one but the list cannot be used, returns an error
    /// that explains why.
    fn usable(&self, now_ms: u64) -> Result<Option<&List>, String> {
        let age_ms = |list: &List| now_ms.saturating_sub(list.last_report_ms);
        match &self.current {
            _ if self.expected.is_dismissed() => Ok(None),
            Some(list) if age_ms(list) <= self.stale_after_ms => Ok(Some(list)),
            _ if !self.expected.expects_reports() => Ok(None),
            Some(list) => Err(format!("are {} s old", age_ms(list) / 1_000)),
            None if self.incoming.is_some() => Err("are still loading".into()),
            None => Err("have not resumed since the leader change".into()),
        }
    }

    fn apply_report(&mut self, message: v1::FactsReport, now_ms: u64) -> Result<(), Failure> {
        let Some(report) = message.report else {
            // A report type added in a newer operator decodes as `None`. Skip it, so that new
            // report types can be added without breaking older servers.
            return Ok(());
        };
        let is_complete = self.incoming.is_none() || matches!(report, Report::Synced(_));
        let list = match (&mut self.incoming, &mut self.current) {
            (Some(list), _) | (None, Some(list)) => list,
            (None, None) => {
                return Err(invalid(
                    "begin",
                    "is missing at the start of the stream of Kubernetes reports; the sender (berth-operator) must open a new stream".into(),
                ));
            }
        };
        if message.version <= list.version {
            let reason = format!(
                "{} must be greater than the previous report's version, {}",
                message.version, list.version
            );
            return Err(invalid("version", reason));
        }
        list.version = message.version;
        list.last_report_ms = now_ms;
        self.services.apply_report(&report)?;
        if is_complete {
            self.age.apply_report(&report, now_ms);
        }
        if matches!(report, Report::Synced(_)) {
            if let Some(mut list) = self.incoming.take() {
                if let Some(before) = self.current.take() {
                    list.inherit_from(before);
                }
                list.synced_at_ms = now_ms;
                list.is_synced = true;
                self.current = Some(list);
            }
            return Ok(());
        }
        list.apply_report(report, &mut self.interners)
    }

    fn observe(&self, name: &ClusterName, now_ms: u64) -> Observation {
        let list = self.current.as_ref();
        let count = |counter: fn(&List) -> usize| list.map_or(0, counter);
        Observation {
            cluster: name.clone(),
            pods: count(|list| list.pods.len()),
            nodes: count(|list| list.nodes.len()),
            namespaces: count(|list| list.namespaces.len()),
            workloads: count(|list| {
                list.workloads
                    .keys()
                    .filter(|(namespace, _)| !namespace.is_empty())
                    .count()
            }),
            age_ms: self.age.age_ms(now_ms),
        }
    }
}

fn invalid(field: &'static str, reason: String) -> Failure {
    Failure::Refused(Refusal::Invalid { field, reason })
}
