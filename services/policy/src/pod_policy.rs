//! A pod's rules in memory. They consist of groups, which are kept and sent once, however many pods have them.

use std::collections::{HashMap, HashSet};
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use berth_proto::v1::peer_rule::Peer;
use berth_proto::v1::{PeerRule, PodRules, PolicyPod, PolicyUpdate, RuleList, SharedRules};
use prost::Message;

/// A cryptographic hash of the rules, because tenants write them.
pub type RuleGroupId = [u8; 32];

/// The rules of one long policy, or of all short ones that select a pod.
#[derive(Debug)]
pub struct RuleGroup {
    /// Equal ids mean equal rules.
    pub id: RuleGroupId,
    /// Each one allows a peer some ports.
    pub rules: Vec<PeerRule>,
    /// The peer sets that the rules name.
    pub set_ids: Vec<u64>,
}

/// A pod's rules for one direction. If none matches, the connection is denied.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Rules {
    /// No group is empty.
    pub groups: Vec<Arc<RuleGroup>>,
}

/// What the policies say about one pod.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PodPolicy {
    /// The pod that has these rules.
    pub pod: PolicyPod,
    /// None = no policy selects the pod for this direction, and everything passes.
    pub ingress: Option<Rules>,
    /// As `ingress`.
    pub egress: Option<Rules>,
    /// Why a filter inside the pod would not bind it; empty = it would.
    pub unconfined: String,
}

/// The groups that the receiver of updates has.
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
        let set_ids = rules.iter().filter_map(|rule| match rule.peer {
            Some(Peer::Set(id)) => Some(id),
            _ => None,
        });
        let set_ids = set_ids.collect();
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
    /// The rules of all groups.
    pub fn iter(&self) -> impl Iterator<Item = &PeerRule> {
        self.groups.iter().flat_map(|group| &group.rules)
    }

    /// The peer sets that the rules name.
    pub fn set_ids(&self) -> impl Iterator<Item = u64> {
        let groups = self.groups.iter();
        groups.flat_map(|group| group.set_ids.iter().copied())
    }

    /// A group that was never sent allows nothing.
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
    /// Whether no policy selects the pod.
    pub fn is_open(&self) -> bool {
        self.ingress.is_none() && self.egress.is_none()
    }

    /// The groups of both directions.
    pub fn groups(&self) -> impl Iterator<Item = &Arc<RuleGroup>> {
        let both = self.ingress.iter().chain(&self.egress);
        both.flat_map(|rules| &rules.groups)
    }

    /// Adds the pod to an update, with the groups that are not in `sent` yet.
    pub(crate) fn encode(&self, sent: &mut HashSet<RuleGroupId>, update: &mut PolicyUpdate) {
        let new = self.groups().filter(|group| sent.insert(group.id));
        update.shared_rules.extend(new.map(|group| SharedRules {
            id: group.id.to_vec().into(),
            rules: group.rules.clone(),
        }));
        update.pods.push(self.encode_with(|rules| {
            let ids = rules.groups.iter().map(|group| group.id.to_vec().into());
            RuleList {
                rules: Vec::new(),
                shared: ids.collect(),
            }
        }));
    }

    /// The form for agents that know no shared rules.
    pub(crate) fn encode_inline(&self) -> PodRules {
        self.encode_with(|rules| RuleList {
            rules: rules.iter().cloned().collect(),
            shared: Vec::new(),
        })
    }

    fn encode_with(&self, list: impl Fn(&Rules) -> RuleList) -> PodRules {
        PodRules {
            pod: Some(self.pod.clone()),
            ingress: self.ingress.as_ref().map(&list),
            egress: self.egress.as_ref().map(&list),
            unconfined: self.unconfined.clone(),
        }
    }
}

/// One update with these pods and their groups.
pub fn encode_pods<'a>(pods: impl Iterator<Item = &'a PodPolicy>) -> PolicyUpdate {
    let mut update = PolicyUpdate::default();
    let mut sent = HashSet::new();
    for pod in pods {
        pod.encode(&mut sent, &mut update);
    }
    update
}

/// The reverse of [`encode_pods`].
pub fn decode_pods(update: &PolicyUpdate) -> Vec<PodPolicy> {
    decode_with(update, &mut Groups::new())
}

/// Returns the update's pods, and adds its groups to those that earlier updates have brought.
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
