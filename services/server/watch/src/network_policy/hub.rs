//! Connects each node's NetworkPolicy stream to the model of its Kubernetes cluster.

mod outage;

use super::addresses::{Addresses, Models, Reload};
use super::stale_peers::StalePeers;
use berth_domain::Ledger;
use berth_domain::event::EventGroup;
use berth_domain::id::{ClusterName, Revision};
use berth_policy::{Model, Policy, WatcherId};
use berth_proto::v1::{PolicyUpdate, WatchPoliciesRequest};
use berthd_facts::PolicyChanges;
use outage::Revocations;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use tokio::sync::Notify;
use tokio::time::Instant;

#[derive(Default)]
pub(super) struct Hub {
    models: Models,
    addresses: Addresses,
    streams: HashMap<WatcherId, Stream>,
    /// The streams that are not attached to a cluster's model yet, each with the ledger revision
    /// that its first snapshot must include.
    waiting: BTreeMap<WatcherId, Revision>,
    last_id: u64,
    pub stale_peers: StalePeers,
    ages: HashMap<ClusterName, Age>,
    /// The clusters in which NetworkPolicy enforcement is switched off.
    switched_off: HashSet<ClusterName>,
}

/// The age of the operator's data in a model, as measured at the time `read_at`.
struct Age {
    age_ms: u64,
    read_at: Instant,
}

struct Stream {
    node: String,
    cluster: Option<ClusterName>,
    has_news: Arc<Notify>,
    acknowledges: bool,
    /// While the stream waits for its first snapshot, the node keeps its old rules. This tracks
    /// which released addresses must be removed from those rules. It is `None` afterwards.
    revocations: Option<Revocations>,
    /// True if the stream's snapshot was made during a recovery, and may lack some pods.
    is_partial: bool,
    /// True if updates can no longer bring the node's rules up to date, so that it must open a new
    /// stream.
    must_restart: bool,
}

impl Hub {
    pub fn open(
        &mut self,
        request: WatchPoliciesRequest,
        revision: Revision,
    ) -> (WatcherId, Arc<Notify>) {
        self.last_id += 1;
        let id = WatcherId(self.last_id);
        let has_news = Arc::<Notify>::default();
        self.stale_peers
            .opened(&request.node, id, request.held.as_ref(), revision.0);
        let stream = Stream {
            node: request.node,
            acknowledges: request.acknowledges,
            revocations: request.held.map(Revocations::Unchecked),
            is_partial: false,
            must_restart: false,
            cluster: None,
            has_news: Arc::clone(&has_news),
        };
        self.streams.insert(id, stream);
        self.waiting.insert(id, revision);
        (id, has_news)
    }

    pub fn close(&mut self, id: WatcherId) {
        if let Some(model) = self.model_of(id) {
            model.unwatch(id);
        }
        if let Some(stream) = self.streams.remove(&id) {
            self.stale_peers.closed(&stream.node, id);
        }
        self.waiting.remove(&id);
    }

    /// Returns true if there is nothing to do: no node has a stream, and no node is known to have
    /// rules that allow particular pod addresses.
    pub(crate) fn is_idle(&self) -> bool {
        self.streams.is_empty() && !self.stale_peers.has_nodes()
    }

    pub(crate) fn waiting_len(&self) -> usize {
        self.waiting.len() + self.stale_peers.nodes_without_stream().count()
    }

    /// Frees the models and all other state. Call this only when the hub is idle.
    pub fn forget(&mut self) {
        *self = Self {
            last_id: self.last_id,
            ..Self::default()
        };
    }

    /// Returns the waiting streams that can get their first snapshot now, each with its node's
    /// cluster.
    pub fn ready(
        &self,
        now: Instant,
        cluster_of: impl Fn(&str) -> Option<ClusterName>,
    ) -> Vec<(WatcherId, ClusterName)> {
        let waiting = self.waiting.iter();
        let fed = waiting.filter(|(_, revision)| self.addresses.is_complete(**revision, now));
        fed.filter_map(|(id, _)| Some((*id, cluster_of(&self.streams.get(id)?.node)?)))
            .collect()
    }

    pub fn attach(&mut self, id: WatcherId, cluster: ClusterName) {
        let model = self.models.by_cluster.get_mut(&cluster);
        // Check again that the model has the operator's data, which may have been withdrawn since
        // `ready` was called. A model without that data has no policies, so it would allow all
        // traffic to every pod.
        let model = model.filter(|_| self.models.with_facts.contains(&cluster));
        if let Some((model, stream)) = model.zip(self.streams.get_mut(&id)) {
            model.watch(id, &stream.node);
            model.set_exempt(id, self.addresses.is_exempt(&stream.node));
            self.stale_peers.set_cluster(&stream.node, &cluster);
            stream.revocations = None;
            stream.cluster = Some(cluster);
            self.waiting.remove(&id);
        }
    }

    /// Reloads all addresses from the ledger.
    ///
    /// Returns true if the operator's pod data must be applied again. Some addresses come from the
    /// pods' status rather than from the ledger, and the reload may have changed which ones.
    pub fn load(&mut self, ledger: &Ledger, now: Instant) -> bool {
        let subnets = std::mem::take(&mut self.addresses.subnets);
        self.addresses = Addresses::load(ledger, &mut self.models, now);
        self.note_removals(now);
        for stream in self.streams.values_mut() {
            let has_missed_releases =
                matches!(stream.revocations, Some(Revocations::Following { .. }));
            if has_missed_releases || stream.is_partial && !ledger.is_recovering() {
                stream.must_restart = true;
                stream.has_news.notify_one();
            }
            self.models.announce_revision(&stream.node);
        }
        self.update_exemptions();
        subnets != self.addresses.subnets || ledger.unreported_nodes().next().is_some()
    }

    pub fn follow(&mut self, group: &EventGroup, now: Instant) -> Result<(), Reload> {
        let is_new = group.revision > self.addresses.revision();
        if self.addresses.follow(group, &mut self.models)? {
            self.update_exemptions();
        }
        if is_new {
            self.follow_releases(group, now);
        }
        Ok(())
    }

    /// Records how old the operator's data is for each cluster. Call this before applying the
    /// operator's changes, so that no model appears more recent than it is.
    pub(crate) fn read_ages(&mut self, ages_ms: Vec<(ClusterName, u64)>, read_at: Instant) {
        for (cluster, age_ms) in ages_ms {
            self.ages.insert(cluster, Age { age_ms, read_at });
        }
    }

    pub(crate) fn apply_changes(&mut self, changes: PolicyChanges) {
        if changes.is_switched_off {
            self.switched_off.insert(changes.cluster.clone())
        } else {
            self.switched_off.remove(&changes.cluster)
        };
        let model = self.models.of(&changes.cluster);
        let mut pods = Vec::new();
        for (key, fact) in &changes.pods {
            let Some(fact) = fact.as_ref().filter(|fact| !fact.no_address) else {
                pods.push((key, None));
                continue;
            };
            let pod = fact.to_pod(key);
            let is_unrecorded = fact.is_from_terway || self.addresses.is_silent(&fact.node);
            let mut foreign = fact.addresses.to_vec();
            foreign.retain(|address| {
                // Do not take a new address from a terminating pod's status, because the pod may
                // already have released it.
                let is_current = !fact.is_terminating
                    || model
                        .holder(*address)
                        .is_some_and(|holder| pod.owns(holder));
                self.addresses.is_outside(*address) || is_unrecorded && is_current
            });
            model.bind_foreign(&pod, &foreign);
            pods.push((key, Some(pod)));
        }
        let policies = changes
            .policies
            .iter()
            .map(|(key, fact)| (key, fact.as_deref().map(Policy::new)));
        let namespaces = changes.namespaces.into_iter();
        if changes.is_complete {
            model.replace_objects(
                namespaces
                    .filter_map(|(name, labels)| Some((name, labels?)))
                    .collect(),
                pods.into_iter().filter_map(|(_, pod)| pod).collect(),
                policies.filter_map(|(_, policy)| policy).collect(),
            );
            self.models.with_facts.insert(changes.cluster);
            return;
        }
        namespaces.for_each(|(name, labels)| model.set_namespace(&name, labels));
        for ((namespace, name), pod) in pods {
            match pod {
                Some(pod) => model.set_pod(pod),
                None => model.remove_pod(&(namespace.to_string(), name.to_string())),
            }
        }
        for ((namespace, name), policy) in policies {
            match policy {
                Some(policy) => model.set_policy(policy),
                None => model.remove_policy(namespace, name),
            }
        }
    }

    pub(crate) fn wake_urgent(&mut self) {
        let urgent: Vec<_> = self
            .models
            .by_cluster
            .values_mut()
            .flat_map(Model::take_urgent)
            .collect();
        urgent.into_iter().for_each(|id| self.wake(id));
    }

    pub(crate) fn has_due(&self) -> bool {
        self.models.by_cluster.values().any(Model::has_due)
    }

    pub(crate) fn take_due(&mut self) -> Vec<WatcherId> {
        self.models
            .by_cluster
            .values_mut()
            .flat_map(Model::take_due)
            .collect()
    }

    pub(crate) fn wake(&self, id: WatcherId) {
        if let Some(stream) = self.streams.get(&id) {
            stream.has_news.notify_one();
        }
    }

    pub(crate) fn must_restart(&self, id: WatcherId) -> bool {
        self.streams
            .get(&id)
            .is_none_or(|stream| stream.must_restart)
    }

    pub fn updates(&mut self, id: WatcherId, now: Instant) -> Vec<PolicyUpdate> {
        self.note_removals(now);
        let age_ms = self.age_ms(id, now);
        let Some(stream) = self.streams.get_mut(&id) else {
            return Vec::new();
        };
        let updates = match &stream.cluster {
            Some(cluster) => Some(
                self.models
                    .of(cluster)
                    .updates(id, self.addresses.revision().0),
            ),
            None => stream.revocations.as_mut().and_then(Revocations::take),
        };
        let Some(mut updates) = updates else {
            return Vec::new();
        };
        if let Some(first) = updates.first_mut().filter(|update| update.begins_snapshot) {
            stream.is_partial = self.addresses.is_recovering();
            first.is_partial = stream.is_partial;
        }
        let serial = self.stale_peers.sent(&stream.node, id, &updates, now);
        if !stream.acknowledges {
            self.stale_peers.acknowledged(&stream.node, serial, now);
        }
        if let Some(last) = updates.last_mut() {
            last.serial = serial;
            last.age_ms = Some(age_ms.unwrap_or(u64::MAX));
        }
        updates
    }

    /// Returns the heartbeat for a stream that has no updates, because it is up to date or still
    /// waiting for its first snapshot.
    pub(crate) fn heartbeat(&self, id: WatcherId, now: Instant) -> PolicyUpdate {
        if self.waiting.contains_key(&id) {
            return PolicyUpdate::default();
        }
        PolicyUpdate {
            synced: true,
            revision: self.addresses.revision().0,
            age_ms: Some(self.age_ms(id, now).unwrap_or(u64::MAX)),
            ..PolicyUpdate::default()
        }
    }

    fn age_ms(&self, id: WatcherId, now: Instant) -> Option<u64> {
        let age = self.ages.get(self.streams.get(&id)?.cluster.as_ref()?)?;
        age.age_ms
            .checked_add((now - age.read_at).as_millis().try_into().ok()?)
    }

    fn model_of(&mut self, id: WatcherId) -> Option<&mut Model> {
        self.models
            .by_cluster
            .get_mut(self.streams.get(&id)?.cluster.as_ref()?)
    }

    fn update_exemptions(&mut self) {
        for (id, stream) in &self.streams {
            if let Some(cluster) = &stream.cluster {
                self.models
                    .of(cluster)
                    .set_exempt(*id, self.addresses.is_exempt(&stream.node));
            }
        }
    }
}
