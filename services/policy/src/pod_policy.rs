//! The in-memory form of a pod's NetworkPolicy rules. Rules are organised in groups, and each group
//! is stored and sent only once, however many pods use it.

use std::collections::{HashMap, HashSet};
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use berth_proto::v1::peer_rule::Peer;
use berth_proto::v1::{PeerRule, PodRules, PolicyPod, PolicyUpdate, RuleList, SharedRules};
use prost::Message;

/// The ID of a rule group, which is a hash of its rules. The hash is cryptographic, because tenants
/// write the rules and could otherwise cause collisions.
pub type RuleGroupId = [u8; 32];

/// A group of policy rules that several pods can share. A long policy gets a group of its own. All
/// the short policies that select a pod are merged into one group.
#[derive(Debug)]
pub struct RuleGroup {
    /// The hash of `rules`. Groups with equal IDs have equal rules.
    pub id: RuleGroupId,
    /// The group's rules. Each allows traffic with one peer on some ports.
    pub rules: Vec<PeerRule>,
    /// The IDs of the peer sets that the rules refer to.
    pub set_ids: Vec<u64>,
}

/// A pod's rules for one direction. A connection that matches none of them is denied.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Rules {
    /// The groups that contain the rules. None of them is empty.
    pub groups: Vec<Arc<RuleGroup>>,
}

/// The combined effect of all NetworkPolicies on one pod.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PodPolicy {
    /// The pod to which these rules apply.
    pub pod: PolicyPod,
    /// The pod's ingress rules. If this is `None`, no policy selects the pod for ingress, and all
    /// incoming traffic is allowed.
    pub ingress: Option<Rules>,
    /// The pod's egress rules. If this is `None`, no policy selects the pod for egress, and all
    /// outgoing traffic is allowed.
    pub egress: Option<Rules>,
    /// If the pod could bypass a packet filter in its own network namespace, this says why.
    /// Otherwise it is empty.
    pub unconfined: String,
}

/// The rule groups that a node has received so far, keyed by ID.
pub(crate) type Groups = HashMap<RuleGroupId, Arc<RuleGroup>>;

impl RuleGroup {
    pub(crate) fn new(rules: Vec<PeerRule>) -> Arc<Self> {
        let mut hasher = blake3::Hasher::new();
        for rule in &rules {
            hasher.update(&rule.encode_length_delimited_to_vec());
        }
        Self::with_id(hasher.finalize().into(), rules)
    }

    fn with_id(id: RuleGroupId, rules: Vec<PeerRule>) -> Arc<Self> {
        let set_ids = rules
            .iter()
            .filter_map(|rule| match rule.peer {
                Some(Peer::Set(id)) => Some(id),
                _ => None,
            })
            .collect();
        Arc::new(Self { id, rules, set_ids })
    }
}

impl PartialEq for RuleGroup {
    fn eq(&self, other: &Self) -> bool {
        self.id == other.id
    }
}

impl Eq for RuleGroup {}

impl Hash for RuleGroup {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.id.hash(state);
    }
}

impl From<Vec<PeerRule>> for Rules {
    fn from(rules: Vec<PeerRule>) -> Self {
        let group = (!rules.is_empty()).then(|| RuleGroup::new(rules));
        Self {
            groups: group.into_iter().collect(),
        }
    }
}

impl Rules {
    /// Iterates over the rules of all groups.
    pub fn iter(&self) -> impl Iterator<Item = &PeerRule> {
        self.groups.iter().flat_map(|group| &group.rules)
    }

    /// Returns the IDs of the peer sets that the rules refer to.
    pub fn set_ids(&self) -> impl Iterator<Item = u64> {
        let groups = self.groups.iter();
        groups.flat_map(|group| group.set_ids.iter().copied())
    }

    /// Decodes a list of rules from an update. A reference to a group that was never received is
    /// skipped, so it allows nothing. Only an agent's stored state still has rules outside a group.
    fn decode(list: &RuleList, known: &mut Groups) -> Self {
        let mut groups = Self::from(list.rules.clone()).groups;
        for group in &mut groups {
            *group = Arc::clone(known.entry(group.id).or_insert(Arc::clone(group)));
        }
        let shared = list.shared.iter();
        groups.extend(shared.filter_map(|id| known.get(&id[..]).cloned()));
        Self { groups }
    }
}

impl PodPolicy {
    /// Returns true if no policy selects the pod, so that all its traffic is allowed.
    pub fn is_open(&self) -> bool {
        self.ingress.is_none() && self.egress.is_none()
    }

    /// Returns the pod's rule groups for both ingress and egress.
    pub fn groups(&self) -> impl Iterator<Item = &Arc<RuleGroup>> {
        let both = self.ingress.iter().chain(&self.egress);
        both.flat_map(|rules| &rules.groups)
    }

    /// Adds the pod's rules to `update`.
    ///
    /// `sent` holds the IDs of the rule groups that the node already has. Only the other groups are
    /// included in full, and their IDs are added to `sent`.
    pub(crate) fn encode(&self, sent: &mut HashSet<RuleGroupId>, update: &mut PolicyUpdate) {
        let new = self.groups().filter(|group| sent.insert(group.id));
        update.shared_rules.extend(new.map(|group| SharedRules {
            id: group.id.to_vec().into(),
            rules: group.rules.clone(),
        }));
        let list = |rules: &Rules| {
            let ids = rules.groups.iter().map(|group| group.id.to_vec().into());
            RuleList {
                rules: Vec::new(),
                shared: ids.collect(),
            }
        };
        update.pods.push(PodRules {
            pod: Some(self.pod.clone()),
            ingress: self.ingress.as_ref().map(list),
            egress: self.egress.as_ref().map(list),
            unconfined: self.unconfined.clone(),
        });
    }
}

/// Builds a single update that contains these pods and all their rule groups.
pub fn encode_pods<'a>(pods: impl Iterator<Item = &'a PodPolicy>) -> PolicyUpdate {
    let mut update = PolicyUpdate::default();
    let mut sent = HashSet::new();
    for pod in pods {
        pod.encode(&mut sent, &mut update);
    }
    update
}

/// Decodes the pods in an update that [`encode_pods`] built.
pub fn decode_pods(update: &PolicyUpdate) -> Vec<PodPolicy> {
    decode_with(update, &mut Groups::new())
}

/// Decodes the pods in an update. `known` holds the rule groups from earlier updates, and this
/// update's groups are added to it.
pub(crate) fn decode_with(update: &PolicyUpdate, known: &mut Groups) -> Vec<PodPolicy> {
    for shared in &update.shared_rules {
        if let Ok(id) = RuleGroupId::try_from(&shared.id[..]) {
            known.insert(id, RuleGroup::with_id(id, shared.rules.clone()));
        }
    }
    let pods = update.pods.iter().filter_map(|rules| {
        let mut decode = |list| Rules::decode(list, known);
        Some(PodPolicy {
            pod: rules.pod.clone()?,
            ingress: rules.ingress.as_ref().map(&mut decode),
            egress: rules.egress.as_ref().map(&mut decode),
            unconfined: rules.unconfined.clone(),
        })
    });
    pods.collect()
}
