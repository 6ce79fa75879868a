//! Tracks which rules and peer sets one node has received, and computes the updates that bring it
//! up to date.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use berth_proto::v1::{PolicyPod, PolicyUpdate};
use prost::Message;

use crate::cluster::Cluster;
use crate::pod::{Pod, PodKey};
use crate::pod_policy::{PodPolicy, RuleGroupId};
use crate::policy::Direction;
use crate::rules::Selection;
use crate::selector::Selector;
use crate::sets::Sets;

/// The size at which an update is considered full. Further pods and sets go into the next update.
const UPDATE_BYTES: usize = 32 << 10;

/// Identifies one node's stream of policy updates. The caller chooses the number. A node that
/// reconnects may briefly have two streams.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WatcherId(pub u64);

/// The pod selectors of changed policies, grouped by namespace. Both the old and the new selector
/// of each policy are included.
pub type Edits = BTreeMap<String, BTreeSet<Selector>>;

/// Tracks the policy state that has been sent to one node over one stream.
#[derive(Debug)]
pub struct Watcher {
    id: WatcherId,
    pub node: String,
    pub is_exempt: bool,
    /// True if the node must receive an update even if nothing has changed for it, because it is
    /// waiting for a new revision.
    pub awaits_revision: bool,
    /// The settings version and the exempt flag that were last sent to the node. It is `None` until
    /// the first snapshot has been sent.
    pub settings: Option<(u64, bool)>,
    /// The pods whose rules must be computed again, because they may have changed since they were
    /// last sent. `pods` holds the rules that were last sent.
    pub stale: BTreeSet<PodKey>,
    pods: BTreeMap<PodKey, PodPolicy>,
    /// The IDs of the rule groups that the node has received.
    groups: HashSet<RuleGroupId>,
    /// Maps the ID of each peer set that the node uses to the version that it has received.
    sets: BTreeMap<u64, Option<u64>>,
    /// The value of the peer sets' change counter at this watcher's last update. See
    /// [`Sets::changed_since`].
    seen_changes: u64,
}

impl Watcher {
    pub fn new(id: WatcherId, node: &str, cluster: &Cluster) -> Self {
        Self {
            id,
            node: node.to_owned(),
            is_exempt: false,
            awaits_revision: false,
            settings: None,
            stale: cluster.pods_on(node).cloned().collect(),
            pods: BTreeMap::new(),
            groups: HashSet::new(),
            sets: BTreeMap::new(),
            seen_changes: 0,
        }
    }

    pub fn end(self, sets: &mut Sets) {
        self.sets
            .into_keys()
            .for_each(|id| sets.release(id, self.id));
    }

    /// Returns the IDs of the peer sets that this watcher's first update would contain.
    pub fn into_set_ids(mut self, cluster: &Cluster, sets: &mut Sets) -> Vec<u64> {
        for (namespace, name) in std::mem::take(&mut self.stale) {
            if let Some(pod) = cluster.pod(&namespace, &name) {
                self.compile(cluster, sets, pod);
            }
        }
        let ids = self.sets.keys().copied().collect();
        self.end(sets);
        ids
    }

    /// Marks a pod on this node as needing new rules if a changed policy selects it, or selected it
    /// before the change.
    pub fn note_edits(&mut self, cluster: &Cluster, edits: &Edits) {
        if edits.is_empty() {
            return;
        }
        for key in cluster.pods_on(&self.node) {
            if let Some(selectors) = edits.get(&key.0)
                && let Some(pod) = cluster.pod(&key.0, &key.1)
                && selectors
                    .iter()
                    .any(|selector| selector.matches(&pod.labels))
            {
                self.stale.insert(key.clone());
            }
        }
    }

    /// Returns all changes to the node's pods and peer sets since its last update, as a single
    /// update of unlimited size.
    pub fn catch_up(&mut self, cluster: &Cluster, sets: &mut Sets) -> PolicyUpdate {
        let mut update = PolicyUpdate::default();
        // If some pod's rules are being computed again, they may refer to sets that are new to this
        // node. In that case, check all sets instead of only the changed ones.
        let changed = sets
            .changed_since(&mut self.seen_changes)
            .filter(|_| self.stale.is_empty());
        for key in std::mem::take(&mut self.stale) {
            match cluster
                .pod(&key.0, &key.1)
                .filter(|pod| pod.node == self.node)
            {
                Some(pod) => {
                    let rules = self.compile(cluster, sets, pod);
                    if self.pods.get(&key) != Some(&rules) {
                        rules.encode(&mut self.groups, &mut update);
                        self.pods.insert(key, rules);
                    }
                }
                None => update
                    .removed_pods
                    .extend(self.pods.remove(&key).map(|rules| rules.pod)),
            }
        }
        if !update.pods.is_empty() || !update.removed_pods.is_empty() {
            update.removed_sets = self.release_unused(sets);
        }
        for id in changed.unwrap_or_else(|| self.sets.keys().copied().collect()) {
            if let Some(version) = self.sets.get_mut(&id) {
                update.sets.extend(sets.catch_up(cluster, id, version));
            }
        }
        update
    }

    fn compile(&mut self, cluster: &Cluster, sets: &mut Sets, pod: &Pod) -> PodPolicy {
        let [ingress, egress] = Direction::ALL.map(|direction| {
            if self.is_exempt {
                return None;
            }
            Selection::new(cluster.policies(&pod.namespace), pod, direction).compile(|key| {
                let id = sets.acquire(key, self.id);
                self.sets.entry(id).or_default();
                id
            })
        });
        PodPolicy {
            pod: PolicyPod {
                namespace: pod.namespace.clone(),
                name: pod.name.clone(),
                uid: pod.uid.clone(),
            },
            ingress,
            egress,
            unconfined: pod.unconfined.clone(),
        }
    }

    fn release_unused(&mut self, sets: &mut Sets) -> Vec<u64> {
        let groups: HashSet<_> = self.pods.values().flat_map(PodPolicy::groups).collect();
        self.groups = groups.iter().map(|group| group.id).collect();
        let used: BTreeSet<u64> = groups
            .iter()
            .flat_map(|group| group.set_ids.iter().copied())
            .collect();
        let unused: Vec<u64> = self
            .sets
            .keys()
            .copied()
            .filter(|id| !used.contains(id))
            .collect();
        for id in &unused {
            self.sets.remove(id);
            sets.release(*id, self.id);
        }
        unused
    }
}

/// Splits a large update into several small ones. Only the last one is marked `synced`.
pub fn split(mut whole: PolicyUpdate) -> Vec<PolicyUpdate> {
    let sets = std::mem::take(&mut whole.sets);
    let groups = std::mem::take(&mut whole.shared_rules);
    let pods = std::mem::take(&mut whole.pods);
    let mut parts = Parts {
        full: Vec::new(),
        bytes: whole.encoded_len(),
        last: whole,
    };
    for set in sets {
        parts.with_room(set.encoded_len()).sets.push(set);
    }
    for group in groups {
        let update = parts.with_room(group.encoded_len());
        update.shared_rules.push(group);
    }
    for pod in pods {
        parts.with_room(pod.encoded_len()).pods.push(pod);
    }
    parts.last.synced = true;
    parts.full.push(parts.last);
    parts.full
}

struct Parts {
    full: Vec<PolicyUpdate>,
    last: PolicyUpdate,
    /// The approximate encoded size of `last`, in bytes.
    bytes: usize,
}

impl Parts {
    fn with_room(&mut self, bytes: usize) -> &mut PolicyUpdate {
        if self.bytes >= UPDATE_BYTES {
            let next = PolicyUpdate {
                revision: self.last.revision,
                ..PolicyUpdate::default()
            };
            self.full.push(std::mem::replace(&mut self.last, next));
            self.bytes = 0;
        }
        self.bytes += bytes;
        &mut self.last
    }
}
