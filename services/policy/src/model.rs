//! Takes one cluster's changes in, says which watchers they concern, and gives each its updates when it asks.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::net::IpAddr;
use std::sync::Arc;

use berth_proto::v1::{NodePolicySettings, PolicyUpdate};

use crate::cluster::Cluster;
use crate::pod::{Binding, Labels, Pod, PodKey};
use crate::policy::{Direction, Policy};
use crate::sets::Sets;
use crate::watcher::{Edits, Watcher, WatcherId, split};

/// The generation of an address that the ledger has not bound.
const FOREIGN: u64 = u64::MAX;

/// One Kubernetes cluster, and the nodes that watch it.
#[derive(Debug, Default)]
pub struct Model {
    cluster: Cluster,
    sets: Sets,
    watchers: BTreeMap<WatcherId, Watcher>,
    by_node: HashMap<String, Vec<WatcherId>>,
    /// By direction, the namespaces with a policy.
    restricted: [BTreeSet<String>; 2],
    /// Counts the changes of `restricted`.
    settings_version: u64,
    /// Since the last `take_due`.
    edits: Edits,
    urgent: BTreeSet<WatcherId>,
    removals: Vec<Removal>,
}

/// An address has left a peer set. A node admits it until the update reaches its kernel.
#[derive(Clone, Debug)]
pub struct Removal {
    /// The set's id.
    pub set: u64,
    /// The former member.
    pub address: IpAddr,
    /// For whom it was in the set.
    pub holder: Binding,
}

/// Changes. Each costs next to nothing if it repeats what the model has.
impl Model {
    /// None = it is gone, or unknown.
    pub fn set_namespace(&mut self, name: &str, labels: Option<Labels>) {
        if self.cluster.labels(name) != labels.as_ref() {
            let before = self
                .cluster
                .edit(name, |one| std::mem::replace(&mut one.labels, labels));
            self.sets
                .namespace_changed(&self.cluster, name, before.as_ref());
            self.note_removals(None);
        }
    }

    /// Adds or replaces it.
    pub fn set_pod(&mut self, pod: Pod) {
        self.replace_pod(&pod.key(), Some(pod));
    }

    /// Its addresses leave all sets, even if its sandbox still runs.
    pub fn remove_pod(&mut self, key: &PodKey) {
        self.replace_pod(key, None);
    }

    /// Adds or replaces it.
    pub fn set_policy(&mut self, policy: Policy) {
        let (namespace, name) = (policy.namespace.clone(), policy.name.clone());
        self.replace_policy(&namespace, &name, Some(policy));
    }

    /// Does nothing if there is none.
    pub fn remove_policy(&mut self, namespace: &str, name: &str) {
        self.replace_policy(namespace, name, None);
    }

    /// Takes a complete list in place of all namespaces, pods and policies. Watchers get only the differences.
    pub fn replace_objects(
        &mut self,
        mut namespaces: HashMap<String, Labels>,
        pods: Vec<Pod>,
        policies: Vec<Policy>,
    ) {
        let listed_pods: HashSet<_> = pods.iter().map(|one| (&one.namespace, &one.name)).collect();
        let listed_policies: HashSet<_> = policies
            .iter()
            .map(|one| (&one.namespace, &one.name))
            .collect();
        let (mut gone_pods, mut gone_policies) = (Vec::new(), Vec::new());
        for (namespace, known) in &self.cluster.namespaces {
            let key = |name: &String| (namespace.clone(), name.clone());
            let (pods, policies) = (known.pods.keys(), known.policies.keys());
            gone_pods.extend(
                pods.filter(|name| !listed_pods.contains(&(namespace, *name)))
                    .map(key),
            );
            gone_policies.extend(
                policies
                    .filter(|name| !listed_policies.contains(&(namespace, *name)))
                    .map(key),
            );
        }
        let names = self.cluster.namespaces.keys().chain(namespaces.keys());
        for name in names.cloned().collect::<BTreeSet<_>>() {
            self.set_namespace(&name, namespaces.remove(&name));
        }
        gone_pods.iter().for_each(|key| self.remove_pod(key));
        gone_policies
            .iter()
            .for_each(|(namespace, name)| self.remove_policy(namespace, name));
        pods.into_iter().for_each(|pod| self.set_pod(pod));
        policies
            .into_iter()
            .for_each(|policy| self.set_policy(policy));
    }

    /// Takes the address from whoever had it.
    pub fn bind(&mut self, address: IpAddr, binding: Binding) {
        match self.cluster.bindings.get(&address) {
            Some(known) if *known == binding => return,
            Some(known) => self.unbind(address, known.generation),
            None => {}
        }
        let key = (binding.namespace.clone(), binding.name.clone());
        self.change_pod(&key, |cluster| cluster.bind(address, binding));
    }

    /// Does nothing if another bind has the address by now.
    pub fn unbind(&mut self, address: IpAddr, generation: u64) {
        let known = self.cluster.bindings.get(&address);
        if let Some(known) = known.filter(|known| known.generation == generation) {
            let key = (known.namespace.clone(), known.name.clone());
            let ended = known.clone();
            self.change_pod(&key, |cluster| cluster.unbind(address));
            self.note_removals(Some(&ended));
        }
    }

    /// Replaces the addresses that a pod has from another IPAM. They count until the pod is gone, or the ledger binds them.
    pub fn bind_foreign(&mut self, pod: &Pod, addresses: &[IpAddr]) {
        self.unbind_foreign(&pod.key(), addresses);
        for address in addresses {
            if self
                .cluster
                .bindings
                .get(address)
                .is_none_or(|known| known.generation == FOREIGN)
            {
                let Pod {
                    namespace,
                    name,
                    uid,
                    node,
                    ..
                } = pod.clone();
                self.bind(
                    *address,
                    Binding {
                        namespace,
                        name,
                        uid,
                        node,
                        generation: FOREIGN,
                    },
                );
            }
        }
    }

    fn unbind_foreign(&mut self, key: &PodKey, kept: &[IpAddr]) {
        let bound = self
            .cluster
            .namespaces
            .get(&key.0)
            .and_then(|one| one.addresses.get(&key.1));
        let gone = Vec::from_iter(
            bound
                .into_iter()
                .flatten()
                .copied()
                .filter(|at| !kept.contains(at)),
        );
        gone.into_iter()
            .for_each(|address| self.unbind(address, FOREIGN));
    }

    /// Takes these in place of all bound addresses.
    pub fn replace_bindings(&mut self, bindings: HashMap<IpAddr, Binding>) {
        let known = self.cluster.bindings.iter();
        let gone = known
            .filter(|(address, one)| one.generation != FOREIGN && !bindings.contains_key(address));
        let gone: Vec<_> = gone
            .map(|(address, one)| (*address, one.generation))
            .collect();
        gone.into_iter()
            .for_each(|(address, generation)| self.unbind(address, generation));
        bindings
            .into_iter()
            .for_each(|(address, binding)| self.bind(address, binding));
    }

    fn replace_pod(&mut self, key: &PodKey, pod: Option<Pod>) {
        if pod.is_none() {
            self.unbind_foreign(key, &[]);
        }
        let before = self.cluster.pod(&key.0, &key.1).cloned();
        if before.as_deref() == pod.as_ref() {
            return;
        }
        for pod in before.as_deref().into_iter().chain(&pod) {
            self.alert(&pod.node, |watcher| {
                drop(watcher.stale.replace(key.clone()))
            });
        }
        self.change_pod(key, |cluster| cluster.set_pod(key, pod));
        self.note_removals(None);
    }

    fn change_pod(&mut self, key: &PodKey, change: impl FnOnce(&mut Cluster)) {
        let look = |cluster: &Cluster| {
            let pod = cluster.pod(&key.0, &key.1)?;
            Some((Arc::clone(pod), cluster.addresses(pod)))
        };
        let before = look(&self.cluster);
        change(&mut self.cluster);
        self.sets
            .pod_changed(&self.cluster, &key.0, [before, look(&self.cluster)]);
    }

    fn replace_policy(&mut self, namespace: &str, name: &str, policy: Option<Policy>) {
        let known = self.cluster.namespaces.get(namespace);
        if known.and_then(|one| one.policies.get(name)) == policy.as_ref() {
            return;
        }
        let selectors = self.edits.entry(namespace.to_owned()).or_default();
        selectors.extend(policy.as_ref().map(|one| one.pods.clone()));
        let before = self.cluster.edit(namespace, |one| match policy {
            Some(policy) => one.policies.insert(name.to_owned(), policy),
            None => one.policies.remove(name),
        });
        selectors.extend(before.map(|one| one.pods));
        for (direction, restricted) in Direction::ALL.into_iter().zip(&mut self.restricted) {
            let is_changed = match self.cluster.restricts(namespace, direction) {
                true => restricted.insert(namespace.to_owned()),
                false => restricted.remove(namespace),
            };
            self.settings_version += u64::from(is_changed);
        }
    }
}

/// The streams by which nodes watch their rules.
impl Model {
    /// Begins a stream, whose id must be new. Its first updates are a snapshot.
    pub fn watch(&mut self, id: WatcherId, node: &str, shares_rules: bool) {
        self.watchers
            .insert(id, Watcher::new(id, node, shares_rules, &self.cluster));
        self.by_node.entry(node.to_owned()).or_default().push(id);
        self.urgent.insert(id);
    }

    /// Ends a stream, and the sets that only it used.
    pub fn unwatch(&mut self, id: WatcherId) {
        let Some(watcher) = self.watchers.remove(&id) else {
            return;
        };
        let mut others = self.by_node.remove(&watcher.node).unwrap_or_default();
        others.retain(|other| *other != id);
        if !others.is_empty() {
            self.by_node.insert(watcher.node.clone(), others);
        }
        self.urgent.remove(&id);
        watcher.end(&mut self.sets);
    }

    /// The pods of an exempt node get no rules.
    pub fn set_exempt(&mut self, id: WatcherId, is_exempt: bool) {
        let watcher = self.watchers.get_mut(&id);
        if let Some(watcher) = watcher.filter(|one| one.is_exempt != is_exempt) {
            watcher.is_exempt = is_exempt;
            watcher
                .stale
                .extend(self.cluster.pods_on(&watcher.node).cloned());
            self.urgent.insert(id);
        }
    }

    /// Gives a node an update even if nothing changes for it: an ADD there waits for the revision.
    pub fn announce_revision(&mut self, node: &str) {
        self.alert(node, |watcher| watcher.awaits_revision = true);
    }

    /// The watchers whose own node has changed since the last call. A pod's start may wait for them.
    pub fn take_urgent(&mut self) -> BTreeSet<WatcherId> {
        std::mem::take(&mut self.urgent)
    }

    /// Whether [`Self::take_due`] has work.
    pub fn has_due(&self) -> bool {
        self.sets.has_due() || !self.edits.is_empty()
    }

    /// The watchers whose peers or policies have changed since the last call. The more seldom the call, the more changes coalesce.
    pub fn take_due(&mut self) -> BTreeSet<WatcherId> {
        let mut due = self.sets.take_due();
        let edits = std::mem::take(&mut self.edits);
        if !edits.is_empty() {
            for (id, watcher) in &mut self.watchers {
                watcher.note_edits(&self.cluster, &edits);
                let settings = Some((self.settings_version, watcher.is_exempt));
                if !watcher.stale.is_empty() || watcher.settings != settings {
                    due.insert(*id);
                }
            }
        }
        due
    }

    /// Everything that this watcher lacks; empty if that is nothing. `revision` is how far the model has the ledger's addresses.
    pub fn updates(&mut self, id: WatcherId, revision: u64) -> Vec<PolicyUpdate> {
        let Some(watcher) = self.watchers.get_mut(&id) else {
            return Vec::new();
        };
        // A pod must not start with older rules than the model knows.
        watcher.note_edits(&self.cluster, &self.edits);
        let mut update = watcher.catch_up(&self.cluster, &mut self.sets);
        let settings = (self.settings_version, watcher.is_exempt);
        let known = watcher.settings.replace(settings);
        update.begins_snapshot = known.is_none();
        update.settings = (known != Some(settings)).then(|| {
            let [ingress, egress] = self
                .restricted
                .each_ref()
                .map(|all| all.iter().cloned().collect());
            NodePolicySettings {
                exempt: watcher.is_exempt,
                ingress_namespaces: ingress,
                egress_namespaces: egress,
            }
        });
        if !std::mem::take(&mut watcher.awaits_revision) && update == PolicyUpdate::default() {
            return Vec::new();
        }
        split(PolicyUpdate { revision, ..update })
    }

    /// How many peer sets the watchers use together.
    pub fn sets_len(&self) -> usize {
        self.sets.len()
    }

    fn alert(&mut self, node: &str, note: impl Fn(&mut Watcher)) {
        for id in self.by_node.get(node).into_iter().flatten() {
            self.watchers.entry(*id).and_modify(&note);
            self.urgent.insert(*id);
        }
    }
}

/// What nodes still admit that have missed updates.
impl Model {
    /// A model that notes each [`Removal`], also from sets whose watchers have gone. The caller must call
    /// [`Self::take_removals`] and [`Self::retain_unwatched_sets`] now and then.
    pub fn tracking_removals() -> Self {
        let mut model = Self::default();
        model.sets.is_tracking = true;
        model
    }

    /// Those since the last call.
    pub fn take_removals(&mut self) -> Vec<Removal> {
        std::mem::take(&mut self.removals)
    }

    /// Ends the sets without a watcher that are not needed.
    pub fn retain_unwatched_sets(&mut self, is_needed: impl Fn(u64) -> bool) {
        self.sets.retain_unwatched(is_needed);
    }

    /// Starts the sets that a node would have if it watched, and returns their ids.
    pub fn track_sets_of(&mut self, node: &str) -> Vec<u64> {
        Watcher::new(WatcherId(u64::MAX), node, true, &self.cluster)
            .into_set_ids(&self.cluster, &mut self.sets)
    }

    /// For whom the ledger has bound this address.
    pub fn holder(&self, address: IpAddr) -> Option<&Binding> {
        self.cluster.bindings.get(&address)
    }

    fn note_removals(&mut self, ended: Option<&Binding>) {
        for (set, address) in std::mem::take(&mut self.sets.removed) {
            if let Some(holder) = ended.or(self.holder(address)).cloned() {
                self.removals.push(Removal {
                    set,
                    address,
                    holder,
                });
            }
        }
    }
}
