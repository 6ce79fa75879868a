//! The model of one cluster's NetworkPolicies that the leading server keeps. The model receives
//! changes, and works out which nodes they affect. It computes each node's updates on request.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::net::IpAddr;
use std::sync::Arc;

use berth_proto::v1::{NodePolicySettings, PolicyUpdate};

use crate::cluster::Cluster;
use crate::pod::{Binding, Labels, Pod, PodKey};
use crate::policy::{Direction, Policy};
use crate::sets::Sets;
use crate::watcher::{Edits, Watcher, WatcherId, split};

/// The placeholder generation number for an address that another IPAM plugin has assigned. Such an
/// address is not in Berth's ledger, so it has no real generation number.
const FOREIGN: u64 = u64::MAX;

/// The NetworkPolicy state of one Kubernetes cluster, and the nodes that are watching it.
#[derive(Debug, Default)]
pub struct Model {
    cluster: Cluster,
    sets: Sets,
    watchers: BTreeMap<WatcherId, Watcher>,
    by_node: HashMap<String, Vec<WatcherId>>,
    /// The namespaces that have an ingress policy, and those that have an egress policy.
    restricted: [BTreeSet<String>; 2],
    /// A counter that is incremented whenever `restricted` changes.
    settings_version: u64,
    /// The policy changes since the last call to `take_due`.
    edits: Edits,
    urgent: BTreeSet<WatcherId>,
    removals: Vec<Removal>,
}

/// Records that an address has left a peer set (the addresses that a policy's selector matches).
/// Each node keeps allowing that address until the update reaches its kernel.
#[derive(Clone, Debug)]
pub struct Removal {
    /// The ID of the peer set.
    pub set: u64,
    /// The address that was removed from the set.
    pub address: IpAddr,
    /// The pod that had the address while it was in the set.
    pub holder: Binding,
}

/// Methods that apply changes to the model. A call costs almost nothing if the model already has
/// the same data.
impl Model {
    /// Sets a namespace's labels. `None` means that the namespace is deleted or unknown.
    pub fn set_namespace(&mut self, name: &str, labels: Option<Labels>) {
        if self.cluster.labels(name) != labels.as_ref() {
            let before = self.cluster.edit(name, |namespace| {
                std::mem::replace(&mut namespace.labels, labels)
            });
            self.sets
                .namespace_changed(&self.cluster, name, before.as_ref());
            self.note_removals(None);
        }
    }

    /// Adds a pod, or replaces the pod with the same namespace and name.
    pub fn set_pod(&mut self, pod: Pod) {
        self.replace_pod(&pod.key(), Some(pod));
    }

    /// Removes a pod. Its addresses leave all peer sets, even if its sandbox is still running.
    pub fn remove_pod(&mut self, key: &PodKey) {
        self.replace_pod(key, None);
    }

    /// Adds a policy, or replaces the policy with the same namespace and name.
    pub fn set_policy(&mut self, policy: Policy) {
        let namespace = policy.namespace.clone();
        let name = policy.name.clone();
        self.replace_policy(&namespace, &name, Some(policy));
    }

    /// Removes a policy, if it exists.
    pub fn remove_policy(&mut self, namespace: &str, name: &str) {
        self.replace_policy(namespace, name, None);
    }

    /// Replaces all namespaces, pods and policies with the given complete lists. Watchers receive
    /// only the differences.
    pub fn replace_objects(
        &mut self,
        mut namespaces: HashMap<String, Labels>,
        pods: Vec<Pod>,
        policies: Vec<Policy>,
    ) {
        let listed_pods: HashSet<_> = pods.iter().map(|pod| (&pod.namespace, &pod.name)).collect();
        let listed_policies: HashSet<_> = policies
            .iter()
            .map(|policy| (&policy.namespace, &policy.name))
            .collect();
        let mut gone_pods = Vec::new();
        let mut gone_policies = Vec::new();
        for (namespace, known) in &self.cluster.namespaces {
            let key = |name: &String| (namespace.clone(), name.clone());
            let pods = known.pods.keys();
            let policies = known.policies.keys();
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

    /// Binds an address to a pod, and takes it away from any pod that had it before.
    pub fn bind(&mut self, address: IpAddr, binding: Binding) {
        match self.cluster.bindings.get(&address) {
            Some(known) if *known == binding => return,
            Some(known) => self.unbind(address, known.generation),
            None => {}
        }
        let key = (binding.namespace.clone(), binding.name.clone());
        self.change_pod(&key, |cluster| cluster.bind(address, binding));
    }

    /// Removes an address from its pod. Does nothing if `generation` is outdated, which means that
    /// the address has been assigned again since.
    pub fn unbind(&mut self, address: IpAddr, generation: u64) {
        let known = self.cluster.bindings.get(&address);
        if let Some(known) = known.filter(|known| known.generation == generation) {
            let key = (known.namespace.clone(), known.name.clone());
            let ended = known.clone();
            self.change_pod(&key, |cluster| cluster.unbind(address));
            self.note_removals(Some(&ended));
        }
    }

    /// Sets the addresses that another IPAM plugin has assigned to `pod`, replacing any earlier
    /// ones. The pod keeps them until it is removed, or until Berth itself assigns the same
    /// address.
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
            .and_then(|namespace| namespace.addresses.get(&key.1));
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

    /// Replaces all addresses that the ledger has bound with `bindings`.
    pub fn replace_bindings(&mut self, bindings: HashMap<IpAddr, Binding>) {
        let known = self.cluster.bindings.iter();
        let gone: Vec<_> = known
            .filter(|(address, binding)| {
                binding.generation != FOREIGN && !bindings.contains_key(address)
            })
            .map(|(address, binding)| (*address, binding.generation))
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
            self.mark_urgent(&pod.node, |watcher| {
                drop(watcher.stale.replace(key.clone()))
            });
        }
        self.change_pod(key, |cluster| cluster.set_pod(key, pod));
        self.note_removals(None);
    }

    fn change_pod(&mut self, key: &PodKey, change: impl FnOnce(&mut Cluster)) {
        let pod_state = |cluster: &Cluster| {
            let pod = cluster.pod(&key.0, &key.1)?;
            Some((Arc::clone(pod), cluster.addresses(pod)))
        };
        let before = pod_state(&self.cluster);
        change(&mut self.cluster);
        self.sets
            .pod_changed(&self.cluster, &key.0, [before, pod_state(&self.cluster)]);
    }

    fn replace_policy(&mut self, namespace: &str, name: &str, policy: Option<Policy>) {
        let known = self.cluster.namespaces.get(namespace);
        if known.and_then(|entry| entry.policies.get(name)) == policy.as_ref() {
            return;
        }
        let selectors = self.edits.entry(namespace.to_owned()).or_default();
        selectors.extend(policy.as_ref().map(|new_policy| new_policy.pods.clone()));
        let before = self.cluster.edit(namespace, |entry| match policy {
            Some(policy) => entry.policies.insert(name.to_owned(), policy),
            None => entry.policies.remove(name),
        });
        selectors.extend(before.map(|old_policy| old_policy.pods));
        for (direction, restricted) in Direction::ALL.into_iter().zip(&mut self.restricted) {
            let is_changed = if self.cluster.restricts(namespace, direction) {
                restricted.insert(namespace.to_owned())
            } else {
                restricted.remove(namespace)
            };
            self.settings_version += u64::from(is_changed);
        }
    }
}

/// Methods for the streams through which nodes watch their policy rules.
impl Model {
    /// Starts a stream of updates for `node`. `id` must not be in use. The first updates form a
    /// full snapshot.
    pub fn watch(&mut self, id: WatcherId, node: &str) {
        self.watchers
            .insert(id, Watcher::new(id, node, &self.cluster));
        self.by_node.entry(node.to_owned()).or_default().push(id);
        self.urgent.insert(id);
    }

    /// Ends a stream of updates, and releases the peer sets that only this stream used.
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

    /// Sets whether the watcher's node is exempt from NetworkPolicies. The pods on an exempt node
    /// get no rules.
    pub fn set_exempt(&mut self, id: WatcherId, is_exempt: bool) {
        let watcher = self.watchers.get_mut(&id);
        if let Some(watcher) = watcher.filter(|watcher| watcher.is_exempt != is_exempt) {
            watcher.is_exempt = is_exempt;
            watcher
                .stale
                .extend(self.cluster.pods_on(&watcher.node).cloned());
            self.urgent.insert(id);
        }
    }

    /// Makes a node receive an update even if none of its rules have changed. Call this when a CNI
    /// ADD on that node is waiting for the node's policy state to reach a new ledger revision.
    pub fn announce_revision(&mut self, node: &str) {
        self.mark_urgent(node, |watcher| watcher.awaits_revision = true);
    }

    /// Returns the watchers that need an update right away, because something on their node has
    /// changed since the last call. A pod's start may be waiting for that update.
    pub fn take_urgent(&mut self) -> BTreeSet<WatcherId> {
        std::mem::take(&mut self.urgent)
    }

    /// Returns true if any peer set or policy has changed since the last call to
    /// [`Self::take_due`].
    pub fn has_due(&self) -> bool {
        self.sets.has_due() || !self.edits.is_empty()
    }

    /// Returns the watchers whose peer sets or policies have changed since the last call. Calling
    /// this less often merges more changes into each update.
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

    /// Returns the updates that bring a watcher up to date, or an empty list if it needs none.
    ///
    /// `revision` says how current the model's pod addresses are: they include all changes up to
    /// that ledger revision.
    pub fn updates(&mut self, id: WatcherId, revision: u64) -> Vec<PolicyUpdate> {
        let Some(watcher) = self.watchers.get_mut(&id) else {
            return Vec::new();
        };
        // Apply pending policy changes now, without waiting for `take_due`. A pod must not start
        // with older rules than the model has.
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

    /// Returns the total number of peer sets that the model is maintaining.
    pub fn sets_len(&self) -> usize {
        self.sets.len()
    }

    fn mark_urgent(&mut self, node: &str, note: impl Fn(&mut Watcher)) {
        for id in self.by_node.get(node).into_iter().flatten() {
            self.watchers.entry(*id).and_modify(&note);
            self.urgent.insert(*id);
        }
    }
}

/// Methods that track the addresses that have left a peer set. A node that has missed updates may
/// still be allowing those addresses.
impl Model {
    /// Creates a model that records a [`Removal`] whenever an address leaves a peer set. It keeps
    /// doing so even after the nodes that used the set have disconnected.
    ///
    /// The caller must call [`Self::take_removals`] and [`Self::retain_unwatched_sets`] regularly
    /// to free memory.
    pub fn tracking_removals() -> Self {
        let mut model = Self::default();
        model.sets.is_tracking = true;
        model
    }

    /// Returns the removals from peer sets that were recorded since the last call.
    pub fn take_removals(&mut self) -> Vec<Removal> {
        std::mem::take(&mut self.removals)
    }

    /// Deletes the peer sets that have no watcher, except those for which `is_needed` returns true.
    pub fn retain_unwatched_sets(&mut self, is_needed: impl Fn(u64) -> bool) {
        self.sets.retain_unwatched(is_needed);
    }

    /// Starts maintaining the peer sets that `node` needs, even though that node is not watching
    /// for updates. Returns the IDs of those sets.
    pub fn track_sets_of(&mut self, node: &str) -> Vec<u64> {
        Watcher::new(WatcherId(u64::MAX), node, &self.cluster)
            .into_set_ids(&self.cluster, &mut self.sets)
    }

    /// Returns the pod to which `address` is bound.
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
