//! Stores each cluster's facts: a full list, then changes, with the source's epoch and version.

mod addresses;
pub mod age;
pub mod declared;
pub mod departure;
mod findings;
pub mod list;
mod load_test;
pub mod network;
mod observed;
pub mod place;
pub mod pod_ips;
pub mod policies;
pub mod scheduling;
pub mod services;
mod sharded;
mod snapshot;
mod stranded;
mod unreachable;
pub mod vms;
pub mod waiting;
mod workloads;

#[cfg(test)]
mod tests;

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
use policies::Journal;
use services::Services;
use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::watch;

/// Facts older than this decide nothing, unless an option says otherwise.
pub const STALE_AFTER_MS: u64 = 120_000;
/// A source says something every ten seconds. What is older does not tell that nothing has changed.
const FRESH_MS: u64 = 30_000;
/// Epochs with a fencing token are above: those without one are milliseconds since 1970, or small numbers.
pub const FENCED: u64 = 1 << 42;

/// What Kubernetes says of one pod.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodFact {
    pub uid: String,
    /// Where it is scheduled.
    pub node: String,
    /// As the source said them.
    pub labels: Arc<Labels>,
    /// As the source said them.
    pub annotations: BTreeMap<String, String>,
    /// "StatefulSet/web"; empty for a bare pod.
    pub owner: String,
    /// The owner's API group; empty for Kubernetes' own kinds.
    pub owner_group: String,
    /// The owner of that owner: "CronJob/export" or "Rollout/pay"; empty = it has none.
    pub parent: String,
    /// It needs no address: it is on its host's network, or has ended.
    pub no_address: bool,
    /// It runs on its host's network.
    pub host_network: bool,
    /// Its containers' named ports.
    pub ports: Vec<v1::NamedPort>,
    /// Why a filter inside the pod would not bind it; empty = it would.
    pub unconfined: String,
    /// The IPAMClaim that it names, by interface.
    pub ipam_claims: BTreeMap<String, String>,
    /// What it requests of Berth's extended resources, by name.
    pub requests: Vec<(String, u32)>,
    /// Its status shows an address.
    pub has_address: bool,
    /// Those of its status.
    pub addresses: Box<[std::net::IpAddr]>,
    /// Terway has served it.
    pub is_terways: bool,
    /// Its status may show addresses that it has given back.
    pub is_terminating: bool,
    /// When a terminating pod's grace period ends, by the API server's clock.
    pub grace_ends_wall_ms: Option<u64>,
    /// The pod's creation by the same clock; 0 = unknown.
    pub created_wall_ms: u64,
}

/// What is known of a pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Lookup {
    /// No source speaks for this cluster: decide without facts.
    NoSource,
    /// A source has begun and not synced, or has been silent too long; the reason is for people.
    Missing(String),
    /// Synced, and there is no such pod.
    Gone(FactsVersion),
    Known(Arc<PodFact>, FactsVersion),
}

/// The evidence that a node's pods are gone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NodeGone {
    /// An administrator has set the taint node.kubernetes.io/out-of-service.
    OutOfService(String, FactsVersion),
    /// There is no such node.
    Gone(String, FactsVersion),
}

/// A node's state in Kubernetes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kubelet {
    /// Nobody has said anything lately.
    Unsaid,
    /// It is one of its nodes.
    There {
        /// Kubernetes hears of its kubelet.
        is_ready: bool,
        /// In which boot it is; empty = nobody says it.
        boot: String,
    },
    /// It was deleted, or an administrator has taken it out of service. Of a node that a source has not spoken of before only if it names others of
    /// ours: else it speaks of other nodes, or of none at all, and its silence says nothing.
    Gone,
}

/// All clusters' facts. Clones share their state.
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
    clusters: HashMap<ClusterName, Cluster>,
    /// None while no node watches NetworkPolicies.
    policy_journal: Option<Journal>,
    /// Wakes the streams that wait for facts about their node.
    nodes_changed: watch::Sender<()>,
    heard: Observed,
    /// Called when facts of a cluster become usable that were not before.
    on_usable: Option<OnUsable>,
    /// Called with the node when a pod is scheduled to it.
    on_scheduled: Option<OnScheduled>,
    /// Called when a node is said to be gone or out of service.
    on_node_gone: Option<OnNodeGone>,
}

type OnScheduled = Box<dyn Fn(&str) + Send>;
type OnNodeGone = Box<dyn Fn() + Send>;
type OnUsable = Box<dyn Fn(&ClusterName) + Send>;

#[derive(Default)]
struct Cluster {
    stale_after_ms: u64,
    /// Which stream may speak.
    session: u64,
    epoch: u64,
    /// The highest epoch with a fencing token that has begun, unless its source fell silent and another followed.
    fenced: u64,
    /// The list that decides, once one is complete.
    current: Option<List>,
    /// The list under way; takes the place of `current` when it is complete.
    coming: Option<List>,
    services: Services,
    age: Age,
    /// A source spoke under the former leader: it is waited for until this monotonic time, ms.
    expected_until_ms: Option<u64>,
    /// The source ended its stream in good order: once its facts are stale they are forgotten.
    ended: bool,
    /// Its stream is open.
    speaks: bool,
}

/// One stream of one source.
#[derive(Debug)]
pub struct Session {
    facts: Facts,
    cluster: ClusterName,
    number: u64,
}

/// The state of one cluster's facts, for the console and metrics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observation {
    /// The Kubernetes cluster that the facts are about.
    pub cluster: ClusterName,
    /// Pods in the list that decides.
    pub pods: usize,
    pub nodes: usize,
    pub namespaces: usize,
    pub workloads: usize,
    /// Since the API server last confirmed the list; none = no complete list yet.
    pub age_ms: Option<u64>,
}

// === impl Facts ===

impl Facts {
    /// Empty; takes nothing in before [`Facts::lead`].
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        let state = Mutex::new(FactsState {
            stale_after_ms: STALE_AFTER_MS,
            ..FactsState::default()
        });
        Self {
            inner: Arc::new(Inner { clock, state }),
        }
    }

    /// Facts of sources that begin from now on decide nothing when they are older than this.
    pub fn expire_after(&self, stale_after_ms: u64) {
        self.state().stale_after_ms = stale_after_ms;
    }

    /// Starts a stream, on the leader only. A newer epoch of a cluster replaces an older one, and an older one is refused.
    /// A source without a fencing token, which a person starts, also replaces one that has ended or is silent.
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
        let known = state.clusters.entry(cluster.clone());
        let known = known.or_insert_with(|| Cluster::new(stale_after_ms));
        let now_ms = self.inner.clock.now_ms();
        known.check_begin(begin.epoch, now_ms)?;
        known.session = number;
        known.epoch = begin.epoch;
        if begin.epoch >= FENCED {
            known.fenced = begin.epoch;
        }
        known.ended = false;
        known.speaks = true;
        known.age.begin(begin.age_ms, now_ms);
        known.services.begin(begin.reports_services);
        known.coming = Some(List {
            epoch: begin.epoch,
            source: begin.source.clone(),
            heard_at_ms: now_ms,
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

    /// What is known of a pod now.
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

    /// Whether the kubelet has reported the pod's end. Its deletion alone is no proof.
    pub fn has_ended(&self, cluster: &ClusterName, pod: &PodIdentity) -> bool {
        let state = self.state();
        let known = state.clusters.get(cluster);
        let Some(list) = known.and_then(|known| known.current.as_ref()) else {
            return false;
        };
        let fact = list.pods.get(&(pod.namespace.clone(), pod.name.clone()));
        let uid = pod.uid.as_str();
        // A restore of etcd can bring an ended pod back, and its kubelet then starts it again.
        match fact.filter(|fact| fact.uid == uid) {
            Some(fact) => fact.no_address,
            None => list.ended_pods.contains(uid),
        }
    }

    /// The last facts about this very pod, however old. Its annotations are older than its sandbox.
    pub fn last_of(&self, cluster: &ClusterName, pod: &PodIdentity) -> Option<Arc<PodFact>> {
        let state = self.state();
        let list = state.clusters.get(cluster)?.current.as_ref()?;
        let fact = list.pods.get(&(pod.namespace.clone(), pod.name.clone()))?;
        let is_it = !fact.uid.is_empty() && fact.uid == pod.uid.as_str();
        is_it.then(|| Arc::clone(fact))
    }

    /// Whether a pod that the list lacks does not exist, for an ADD that arrived at that time. The source must have reported since:
    /// the stream of an operator whose machine has died stays open for a while.
    pub fn is_complete(&self, cluster: &ClusterName, since_ms: u64) -> bool {
        let state = self.state();
        let known = state.clusters.get(cluster);
        known.is_some_and(|known| {
            let list = known.current.as_ref();
            let is_heard = list.is_some_and(|list| list.heard_at_ms >= since_ms);
            known.speaks && known.coming.is_none() && (is_heard || known.epoch < FENCED)
        })
    }

    /// Whether the cluster's source has reported since then.
    pub fn is_heard_since(&self, cluster: &ClusterName, since_ms: u64) -> bool {
        let state = self.state();
        let known = state.clusters.get(cluster);
        let list = known.and_then(|known| known.current.as_ref());
        list.is_some_and(|list| list.heard_at_ms >= since_ms)
    }

    /// The last version from a silent source; epoch 0 = a former leader received it. None = the cluster has no source.
    pub fn last_version(&self, cluster: &ClusterName) -> Option<FactsVersion> {
        let now_ms = self.inner.clock.now_ms();
        let state = self.state();
        let known = state.clusters.get(cluster)?;
        if matches!(known.usable(now_ms), Ok(None)) {
            return None;
        }
        let (epoch, version) = (0, 1);
        let last = known.current.as_ref().map(List::version);
        Some(last.unwrap_or(FactsVersion { epoch, version }))
    }

    /// The clusters that have a source, or expect one.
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

    /// What is known of the pod that a claim is for; none = it is for several, one at a time.
    pub fn of_claim(&self, name: &ClaimName) -> Option<Lookup> {
        Some(self.pod(&name.cluster, &name.namespace, name.pod()?))
    }

    /// A namespace's labels, including its name, and whether it was reported. Without facts it has none.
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

    /// Records what the runtime has sent about a pod with its ADD.
    pub fn hear(
        &self,
        cluster: &ClusterName,
        pod: &PodIdentity,
        annotations: &BTreeMap<String, String>,
    ) {
        if !cluster.is_load_test() {
            self.state().heard.say(cluster, pod, annotations);
        }
    }

    /// The evidence in synced facts that a node's pods are gone. `is_ours` tells which nodes are registered: see [`Kubelet::Gone`].
    pub fn node(
        &self,
        cluster: &ClusterName,
        name: &str,
        is_ours: impl Fn(&str) -> bool,
    ) -> Option<NodeGone> {
        let now_ms = self.inner.clock.now_ms();
        let state = self.state();
        let list = state.clusters.get(cluster)?.usable(now_ms).ok()??;
        let (source, version) = (list.source.clone(), list.version());
        match list.nodes.get(name) {
            Some(node) if node.out_of_service => Some(NodeGone::OutOfService(source, version)),
            Some(_) => None,
            None => {
                let is_gone = list.has_lost_node(name, is_ours);
                is_gone.then_some(NodeGone::Gone(source, version))
            }
        }
    }

    /// A node's state, from a source that has reported within 30 s. `is_ours` tells which nodes are registered.
    pub fn kubelet(
        &self,
        cluster: &ClusterName,
        name: &str,
        is_ours: impl Fn(&str) -> bool,
    ) -> Kubelet {
        let now_ms = self.inner.clock.now_ms();
        let state = self.state();
        let list = state.clusters.get(cluster);
        let list = list.and_then(|known| known.usable(now_ms).ok().flatten());
        let is_fresh = |list: &&List| now_ms <= list.heard_at_ms + FRESH_MS;
        let Some(list) = list.filter(is_fresh) else {
            return Kubelet::Unsaid;
        };
        match list.nodes.get(name) {
            Some(node) if node.out_of_service => Kubelet::Gone,
            Some(node) => Kubelet::There {
                is_ready: node.ready,
                boot: node.boot_id.clone(),
            },
            None if list.has_lost_node(name, is_ours) => Kubelet::Gone,
            None => Kubelet::Unsaid,
        }
    }

    /// Whether a source that has reported within 30 s has lost the node, and no other has it.
    pub fn has_lost_node(&self, name: &str, is_ours: impl Fn(&str) -> bool + Copy) -> bool {
        let now_ms = self.inner.clock.now_ms();
        let state = self.state();
        let lists = state.real_clusters().map(|(_, known)| known);
        let lists = lists.filter_map(|known| known.usable(now_ms).ok().flatten());
        let mut lists = lists
            .filter(|list| now_ms <= list.heard_at_ms + FRESH_MS)
            .peekable();
        lists.peek().is_some() && lists.all(|list| list.has_lost_node(name, is_ours))
    }

    /// The pods that are scheduled to a node and need an address, of all clusters whose facts can be used now.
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
        seen.sort_by(|one, other| one.cluster.cmp(&other.cluster));
        seen
    }

    /// Begins a term without facts. The `expected` clusters had a source under the former leader, and are awaited for two minutes.
    pub fn lead(&self, expected: impl IntoIterator<Item = ClusterName>) {
        let now_ms = self.inner.clock.now_ms();
        let mut state = self.state();
        state.leading = true;
        let stale_after_ms = state.stale_after_ms;
        let expected = expected.into_iter().map(|name| {
            let cluster = Cluster {
                expected_until_ms: Some(now_ms + stale_after_ms),
                ..Cluster::new(stale_after_ms)
            };
            (name, cluster)
        });
        state.clusters = expected.collect();
        state.heard = Observed::default();
    }

    /// The leadership is lost: everything is forgotten and every stream is refused.
    pub fn resign(&self) {
        let mut state = self.state();
        state.leading = false;
        state.clusters.clear();
    }

    /// Sets the callback for facts that become usable. It must be short, and must not call back.
    pub fn on_usable(&self, call: impl Fn(&ClusterName) + Send + 'static) {
        self.state().on_usable = Some(Box::new(call));
    }

    /// Sets the callback for a pod that is scheduled to a node. It must be short, and must not call back.
    pub fn on_scheduled(&self, call: impl Fn(&str) + Send + 'static) {
        self.state().on_scheduled = Some(Box::new(call));
    }

    /// Sets the callback for a node that is deleted or out of service, or a guest that has moved. It must be short, and must not call back.
    pub fn on_node_gone(&self, call: impl Fn() + Send + 'static) {
        self.state().on_node_gone = Some(Box::new(call));
    }

    /// The monotonic clock by which facts age.
    pub fn now_ms(&self) -> u64 {
        self.inner.clock.now_ms()
    }

    fn state(&self) -> MutexGuard<'_, FactsState> {
        // Nothing in here panics between two writes, so a poisoned state is whole.
        self.inner
            .state
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for Facts {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_list().entries(self.observe()).finish()
    }
}

// === impl Session ===

impl Session {
    /// Applies one report, and returns the version to acknowledge.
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
        let version = message.version;
        let node = match &message.report {
            Some(Report::Pod(pod)) if !pod.gone && !pod.no_address => pod.node.clone(),
            _ => String::new(),
        };
        let is_node_word = matches!(
            &message.report,
            Some(Report::Node(node)) if node.gone || node.out_of_service
        ) || message.report.as_ref().is_some_and(vms::moves_a_guest);
        if let Some((journal, report)) = state.policy_journal.as_mut().zip(message.report.as_ref())
        {
            journal.note(&self.cluster, report, known);
        }
        let names_nodes = matches!(message.report, Some(Report::Node(_) | Report::Synced(_)));
        known.take(message, now_ms)?;
        if known.coming.is_none() && (names_nodes || !was_usable) {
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
            && is_node_word
        {
            call();
        }
        Ok(version)
    }

    /// The source ended its stream in good order: its facts hold until they are stale and are forgotten then.
    pub fn end(self) {
        let mut state = self.facts.state();
        if let Some(known) = state.clusters.get_mut(&self.cluster)
            && known.session == self.number
        {
            known.ended = true;
        }
    }
}

impl Drop for Session {
    /// Whatever ended it, what the source did not say by now it does not say here.
    fn drop(&mut self) {
        let mut state = self.facts.state();
        if let Some(known) = state.clusters.get_mut(&self.cluster)
            && known.session == self.number
        {
            known.speaks = false;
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

    /// Whether a stream of this epoch may take the place of what there is.
    fn check_begin(&self, epoch: u64, now_ms: u64) -> Result<(), Failure> {
        let lists = self.current.iter().chain(&self.coming);
        let last = lists.max_by_key(|list| list.heard_at_ms);
        let silent_ms = last.map_or(0, |list| now_ms.saturating_sub(list.heard_at_ms));
        let is_over = self.ended || silent_ms > self.stale_after_ms;
        let newest = match epoch >= FENCED {
            // A restore of etcd can roll the token back. A deposed operator ends within its Lease, so one that still asks holds it.
            true if silent_ms > self.stale_after_ms => 0,
            true => self.fenced,
            false if is_over => 0,
            false => self.epoch,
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

    /// The list that decides; none if nobody speaks for the cluster; else why there is no list.
    fn usable(&self, now_ms: u64) -> Result<Option<&List>, String> {
        if let Some(list) = &self.current {
            let age_ms = now_ms.saturating_sub(list.heard_at_ms);
            return match age_ms <= self.stale_after_ms {
                true => Ok(Some(list)),
                false if self.ended => Ok(None),
                false => Err(format!("are {} s old", age_ms / 1_000)),
            };
        }
        match self.expected_until_ms {
            _ if self.coming.is_some() && !self.ended => Err("are still loading".into()),
            Some(until_ms) if now_ms < until_ms => {
                Err("have not resumed since the leader change".into())
            }
            _ => Ok(None),
        }
    }

    fn take(&mut self, message: v1::FactsReport, now_ms: u64) -> Result<(), Failure> {
        let Some(report) = message.report else {
            // A newer source's kind of report decodes as none. Skipping it lets each new kind have its own message.
            return Ok(());
        };
        let is_complete = self.coming.is_none() || matches!(report, Report::Synced(_));
        let list = match (&mut self.coming, &mut self.current) {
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
        list.heard_at_ms = now_ms;
        self.services.take(&report)?;
        if is_complete {
            self.age.take(&report, now_ms);
        }
        if matches!(report, Report::Synced(_)) {
            if let Some(mut list) = self.coming.take() {
                if let Some(before) = self.current.take() {
                    list.follow(before);
                }
                list.synced_at_ms = now_ms;
                list.is_synced = true;
                self.current = Some(list);
            }
            return Ok(());
        }
        list.take(report)
    }

    fn observe(&self, name: &ClusterName, now_ms: u64) -> Observation {
        let list = self.current.as_ref();
        let count = |of: fn(&List) -> usize| list.map_or(0, of);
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
            age_ms: self.age.ms(now_ms),
        }
    }
}

fn invalid(field: &'static str, reason: String) -> Failure {
    Failure::Refused(Refusal::Invalid { field, reason })
}
