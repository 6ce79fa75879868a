//! Maintains the peer sets that watching nodes use. A peer set holds the addresses of the pods that
//! a NetworkPolicy selector matches.

mod set;

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::net::IpAddr;
use std::sync::Arc;

use berth_proto::v1::{IpProtocol, PeerSetChange};

use crate::blocks::Blocks;
use crate::cluster::Cluster;
use crate::node::Member;
use crate::pod::{Labels, Pod};
use crate::selector::Selector;
use crate::watcher::WatcherId;
use set::Set;

/// The number of recent peer set changes to remember. A watcher that has missed more changes than
/// this must check all of its sets.
const RECENT_MAX: usize = 256;

/// Defines which pod addresses belong to a peer set.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SetDefinition {
    pub scope: Scope,
    pub pods: Selector,
    pub within: Option<Blocks>,
    /// If set, only pods with this named port are members, and each member includes its port
    /// number.
    pub port: Option<(IpProtocol, String)>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Scope {
    Namespace(String),
    Selected(Selector),
}

/// A peer set's definition together with its hash.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SetKey(u64, Arc<SetDefinition>);

/// A pod together with the addresses that it has at one point in time.
pub type PodWithAddresses = (Arc<Pod>, Vec<IpAddr>);

#[derive(Debug, Default)]
pub struct Sets {
    by_id: HashMap<u64, Set>,
    /// Maps each namespace to the IDs of the sets that select pods in it. When a pod changes, this
    /// lets us skip the sets of other namespaces. Sets with a namespace selector are listed under
    /// `None`.
    by_namespace: HashMap<Option<String>, BTreeSet<u64>>,
    changed: Changed,
    /// If true, a set is kept after its last watcher has gone, and addresses that leave a set are
    /// recorded in `removed`.
    pub is_tracking: bool,
    /// The addresses that have left a set, each with the ID of that set.
    pub removed: Vec<(u64, IpAddr)>,
}

/// Tracks the IDs of the peer sets that have changed.
#[derive(Debug, Default)]
struct Changed {
    /// The sets that have changed since the last call to `take_due`.
    due: BTreeSet<u64>,
    /// The most recently changed sets, newest first.
    recent: VecDeque<u64>,
    count: u64,
}

impl Changed {
    fn insert(&mut self, id: u64) {
        self.due.insert(id);
        self.recent.truncate(RECENT_MAX - 1);
        self.recent.push_front(id);
        self.count += 1;
    }
}

impl SetDefinition {
    pub fn every_pod(within: Option<Blocks>) -> Self {
        Self {
            scope: Scope::Selected(Selector::default()),
            pods: Selector::default(),
            within,
            port: None,
        }
    }

    pub fn covers(&self, namespace: &str, labels: Option<&Labels>) -> bool {
        match &self.scope {
            Scope::Namespace(own) => own == namespace,
            Scope::Selected(selector) => selector.matches_namespace(namespace, labels),
        }
    }

    /// Returns the members that `pod` contributes to this set, assuming that the set covers the
    /// pod's namespace.
    fn members(&self, pod: &Pod, addresses: impl FnOnce() -> Vec<IpAddr>) -> BTreeSet<Member> {
        if !self.pods.matches(&pod.labels) {
            return BTreeSet::new();
        }
        let ports = match &self.port {
            Some((protocol, name)) => pod.port_numbers(*protocol, name).collect(),
            None => vec![0],
        };
        let mut addresses = addresses();
        addresses.retain(|address| {
            self.within
                .as_ref()
                .is_none_or(|blocks| blocks.contains(*address))
        });
        let members = |address| ports.iter().map(move |&port| Member { address, port });
        addresses.into_iter().flat_map(members).collect()
    }

    fn members_in(&self, cluster: &Cluster, namespace: &str) -> Vec<Member> {
        let pods = cluster
            .namespaces
            .get(namespace)
            .into_iter()
            .flat_map(|entry| entry.by_label.candidates(&entry.pods, &self.pods));
        pods.flat_map(|pod| self.members(&pod, || cluster.addresses(&pod)))
            .collect()
    }

    fn scan(&self, cluster: &Cluster) -> Vec<Member> {
        let namespaces = cluster.namespaces.iter();
        let covered =
            namespaces.filter(|(name, namespace)| self.covers(name, namespace.labels.as_ref()));
        covered
            .flat_map(|(name, _)| self.members_in(cluster, name))
            .collect()
    }

    fn namespace(&self) -> Option<String> {
        match &self.scope {
            Scope::Namespace(name) => Some(name.clone()),
            Scope::Selected(_) => None,
        }
    }
}

impl SetKey {
    pub fn new(definition: SetDefinition) -> Self {
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(&definition);
        Self(hash, Arc::new(definition))
    }

    /// Returns the hash of the set's definition, which is normally also the set's ID. The real ID
    /// differs only if another definition has the same hash.
    pub fn usual_id(&self) -> u64 {
        self.0
    }

    pub fn definition(&self) -> &SetDefinition {
        &self.1
    }
}

impl Sets {
    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Registers `watcher` as a user of the set, and returns the set's ID. The set is created if it
    /// does not exist yet.
    ///
    /// The ID is the hash of the set's definition. If another set already has that ID, the next
    /// free number is used. Collisions must be handled because users write the selectors, and could
    /// cause one on purpose.
    pub fn acquire(&mut self, key: &SetKey, watcher: WatcherId) -> u64 {
        let mut id = key.0;
        while self.by_id.get(&id).is_some_and(|set| set.key != *key) {
            id = id.wrapping_add(1);
        }
        let set = self.by_id.entry(id).or_insert_with(|| {
            self.by_namespace
                .entry(key.1.namespace())
                .or_default()
                .insert(id);
            Set::new(key.clone())
        });
        set.watchers.insert(watcher);
        id
    }

    /// Unregisters `watcher` from a set. The set is deleted when its last watcher is gone, unless
    /// removals are being tracked.
    pub fn release(&mut self, id: u64, watcher: WatcherId) {
        if let Some(set) = self.by_id.get_mut(&id)
            && set.watchers.remove(&watcher)
            && set.watchers.is_empty()
            && !self.is_tracking
        {
            self.remove(id);
        }
    }

    pub fn retain_unwatched(&mut self, is_needed: impl Fn(u64) -> bool) {
        let unwatched = self.by_id.iter().filter(|(_, set)| set.watchers.is_empty());
        let unused = unwatched.map(|(id, _)| *id).filter(|id| !is_needed(*id));
        for id in Vec::from_iter(unused) {
            self.remove(id);
        }
    }

    fn remove(&mut self, id: u64) {
        if let Some(set) = self.by_id.remove(&id) {
            let namespace = set.key.1.namespace();
            self.changed.due.remove(&id);
            if let Some(ids) = self.by_namespace.get_mut(&namespace)
                && ids.remove(&id)
                && ids.is_empty()
            {
                self.by_namespace.remove(&namespace);
            }
        }
    }

    /// Updates the peer sets after a pod or its addresses have changed. `states` holds the pod
    /// before and after the change.
    pub fn pod_changed(
        &mut self,
        cluster: &Cluster,
        namespace: &str,
        states: [Option<PodWithAddresses>; 2],
    ) {
        if states
            .iter()
            .flatten()
            .all(|(_, addresses)| addresses.is_empty())
        {
            return;
        }
        let labels = cluster.labels(namespace);
        let scopes = [Some(namespace.to_owned()), None];
        for id in scopes
            .iter()
            .filter_map(|scope| self.by_namespace.get(scope))
            .flatten()
        {
            let set = self.by_id.get_mut(id);
            let Some(set) = set.filter(|set| set.key.1.covers(namespace, labels)) else {
                continue;
            };
            let mut addressed = states
                .iter()
                .flatten()
                .filter(|(_, addresses)| !addresses.is_empty());
            if !addressed.any(|(pod, _)| set.key.1.pods.matches(&pod.labels)) {
                continue;
            }
            let [before, after] = states.each_ref().map(|state| match state {
                Some((pod, addresses)) => set.key.1.members(pod, || addresses.clone()),
                None => BTreeSet::new(),
            });
            if before != after {
                for member in before.difference(&after) {
                    set.record(*member, false);
                    if self.is_tracking {
                        self.removed.push((*id, member.address));
                    }
                }
                after
                    .difference(&before)
                    .for_each(|member| set.record(*member, true));
                self.changed.insert(*id);
            }
        }
    }

    /// Updates the peer sets after a namespace's labels have changed. `before` holds the previous
    /// labels.
    pub fn namespace_changed(&mut self, cluster: &Cluster, name: &str, before: Option<&Labels>) {
        for id in self.by_namespace.get(&None).into_iter().flatten() {
            let Some(set) = self.by_id.get_mut(id) else {
                continue;
            };
            let is_covered = set.key.1.covers(name, cluster.labels(name));
            if is_covered != set.key.1.covers(name, before) {
                for member in set.key.1.members_in(cluster, name) {
                    set.record(member, is_covered);
                    if self.is_tracking && !is_covered {
                        self.removed.push((*id, member.address));
                    }
                    self.changed.insert(*id);
                }
            }
        }
    }

    pub fn has_due(&self) -> bool {
        !self.changed.due.is_empty()
    }

    /// Returns the watchers of all peer sets that have changed since the last call.
    pub fn take_due(&mut self) -> BTreeSet<WatcherId> {
        let mut due = BTreeSet::new();
        for id in std::mem::take(&mut self.changed.due) {
            due.extend(
                self.by_id
                    .get(&id)
                    .into_iter()
                    .flat_map(|set| &set.watchers),
            );
        }
        due
    }

    /// Returns the IDs of the sets that have changed since the caller last asked. `seen` holds the
    /// value of the change counter at that time, and is updated to the current value.
    ///
    /// Returns `None` if the caller has missed too many changes. Any set may then have changed.
    pub fn changed_since(&self, seen: &mut u64) -> Option<BTreeSet<u64>> {
        let Changed { recent, count, .. } = &self.changed;
        let missed = usize::try_from(count - std::mem::replace(seen, *count)).ok()?;
        (missed <= recent.len()).then(|| recent.range(..missed).copied().collect())
    }

    /// Returns the changes that bring a watcher's copy of a set from `version` to the newest
    /// version, and updates `version`. A `version` of `None` means that the watcher does not have
    /// the set yet.
    pub fn catch_up(
        &mut self,
        cluster: &Cluster,
        id: u64,
        version: &mut Option<u64>,
    ) -> Vec<PeerSetChange> {
        let Some(set) = self.by_id.get_mut(&id) else {
            return Vec::new();
        };
        match version.replace(set.version) {
            Some(known) if known >= set.oldest() => set.delta(id, known),
            _ => {
                let (known, mut changes) = set.snapshot(cluster, id);
                changes.extend(set.delta(id, known));
                changes
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: a watcher learns exactly which sets have changed, or that it has missed too many changes to tell.
    #[test]
    fn no_changed_set_is_missed() {
        let (mut sets, mut seen) = (Sets::default(), 0);
        for (count, is_known) in [
            (RECENT_MAX, true),
            (RECENT_MAX + 1, false),
            (2, true),
            (0, true),
        ] {
            let ids = 0..count as u64;
            ids.clone().for_each(|id| sets.changed.insert(id));
            assert_eq!(
                sets.changed_since(&mut seen),
                is_known.then(|| ids.collect())
            );
        }
    }

    /// Promise: two selectors with the same hash get different sets, and one selector gets the same set again.
    #[test]
    fn colliding_selectors_share_no_set() {
        let key = |namespace: &str| {
            let scope = Scope::Namespace(namespace.into());
            SetKey(
                u64::MAX,
                Arc::new(SetDefinition {
                    scope,
                    ..SetDefinition::every_pod(None)
                }),
            )
        };
        let mut sets = Sets::default();
        let ids =
            ["shop", "bank", "shop", "bank"].map(|name| sets.acquire(&key(name), WatcherId(1)));
        assert_eq!(ids, [u64::MAX, 0, u64::MAX, 0]);
    }
}
