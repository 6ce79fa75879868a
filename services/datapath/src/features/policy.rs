//! The nftables back end of NetworkPolicies: from a node's policy state to the tables of the node and of its pods. Pure.

mod blocks;
mod cache;
pub mod denials;
mod rules;
pub mod sources;
mod table;

pub use blocks::Blocks;
pub use table::{Link, Place, has_rules, id};

use std::collections::{BTreeMap, HashMap};
use std::hash::RandomState;
use std::sync::Arc;

use berth_policy::{NodeState, PeerSet, PodPolicy, RuleGroupId, Rules};
use berth_proto::v1::PolicyPod;

use crate::kernel::nftables::{ManagedTable, Set};
use crate::{Attachment, Error, PolicyMode};

/// Seen from the pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Direction {
    Ingress,
    Egress,
}

/// The node's policy state, with its peer sets in the kernel's form.
#[derive(Debug, Default)]
pub struct Policies {
    /// None until the servers or an earlier run have said it.
    state: Option<NodeState>,
    /// Running pods that Kubernetes has deleted, and whether they were isolated for ingress and for egress.
    deleted: HashMap<PolicyPod, (bool, bool)>,
    /// What the node has worked out by itself, for pods of which `state` knows less.
    local: HashMap<PolicyPod, PodPolicy>,
    /// For IPv4 and for IPv6.
    sets: BTreeMap<u64, [Set; 2]>,
    /// The address blocks of each group of rules in `state` and `local`.
    blocks: HashMap<RuleGroupId, Arc<[Blocks]>>,
    cache: cache::Cache,
    /// Chains and sets are named by a hash of their content. A random key keeps one tenant from aiming at another's name.
    hasher: RandomState,
    /// Packets with its mark were judged there.
    has_fast_path: bool,
}

/// The rules of one pod. None = everything passes.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Isolation<'a> {
    pub ingress: Option<&'a Rules>,
    pub egress: Option<&'a Rules>,
}

/// See `PodFact.unconfined` in facts.proto.
const VIRTUAL_MACHINE: &str = "virtual machine";

static NO_RULES: Rules = Rules { groups: Vec::new() };

impl Direction {
    pub const BOTH: [Self; 2] = [Self::Ingress, Self::Egress];

    fn name(self) -> &'static str {
        match self {
            Self::Ingress => "ingress",
            Self::Egress => "egress",
        }
    }
}

impl<'a> Isolation<'a> {
    fn closed(ingress: bool, egress: bool) -> Self {
        Self {
            ingress: ingress.then_some(&NO_RULES),
            egress: egress.then_some(&NO_RULES),
        }
    }

    pub fn is_open(self) -> bool {
        self.ingress.is_none() && self.egress.is_none()
    }

    fn of(self, direction: Direction) -> Option<&'a Rules> {
        match direction {
            Direction::Ingress => self.ingress,
            Direction::Egress => self.egress,
        }
    }
}

impl Policies {
    pub fn is_known(&self) -> bool {
        self.state.is_some()
    }

    pub fn trust_fast_path(&mut self) {
        self.has_fast_path = true;
    }

    pub fn hasher(&self) -> &RandomState {
        &self.hasher
    }

    pub fn peer_set(&self, id: u64) -> Option<&Arc<PeerSet>> {
        self.state.as_ref()?.sets.get(&id)
    }

    /// Converts only the sets that have changed.
    pub fn set(&mut self, state: NodeState, running: Vec<PolicyPod>) {
        let absent = running
            .into_iter()
            .filter(|pod| state.rules_of(pod).is_none());
        let deleted = absent.filter_map(|pod| {
            let last = self.state.as_ref()?.rules_of(&pod);
            let last = last.map(|last| (last.ingress.is_some(), last.egress.is_some()));
            let isolated = last.or(self.deleted.get(&pod).copied())?;
            Some((pod, isolated))
        });
        self.deleted = deleted.collect();
        self.sets.retain(|id, _| state.sets.contains_key(id));
        for (id, set) in &state.sets {
            if !self.peer_set(*id).is_some_and(|old| Arc::ptr_eq(old, set)) {
                self.sets.insert(*id, rules::peer_sets(*id, set));
            }
        }
        self.cache.sweep();
        self.local.retain(|_, local| !state.supersedes(local));
        self.state = Some(state);
        self.convert_blocks();
    }

    pub fn local(&self) -> &HashMap<PolicyPod, PodPolicy> {
        &self.local
    }

    /// Keeps only those that the state does not supersede.
    pub fn set_local(&mut self, mut local: HashMap<PolicyPod, PodPolicy>) {
        if let Some(state) = &self.state {
            local.retain(|_, local| !state.supersedes(local));
        }
        self.local = local;
        self.convert_blocks();
    }

    /// Whether the servers have yet to send this pod's rules.
    pub fn awaits_rules(&self, pod: &PolicyPod, starts_closed: bool) -> bool {
        let is_unknown = self.state.as_ref().map_or(starts_closed, |state| {
            !state.settings.exempt
                && state.rules_of(pod).is_none()
                && !self.deleted.contains_key(pod)
        });
        is_unknown || self.local.contains_key(pod)
    }

    /// Whether the pod has no rule at all in a direction, or one whose peers the node lacks.
    pub fn is_closed(&self, pod: &PolicyPod, starts_closed: bool) -> bool {
        let Isolation { ingress, egress } = self.isolation(pod, starts_closed);
        ingress.into_iter().chain(egress).any(|rules| {
            rules.groups.is_empty() || rules.set_ids().any(|id| !self.sets.contains_key(&id))
        })
    }

    /// The servers' first.
    fn rules_of(&self, pod: &PolicyPod) -> impl Iterator<Item = &PodPolicy> + use<'_> {
        let sent = self.state.as_ref().and_then(|state| state.rules_of(pod));
        sent.into_iter().chain(self.local.get(pod))
    }

    /// Whether any pod of the cluster may be isolated, so that others rely on source addresses.
    pub fn exist(&self) -> bool {
        self.state.as_ref().is_none_or(NodeState::has_policies)
            || !self.local.values().all(PodPolicy::is_open)
    }

    /// Why a filter inside this pod would not bind it.
    pub fn unconfined(&self, pod: &PolicyPod) -> Option<&str> {
        let PodPolicy { unconfined, .. } = self.rules_of(pod).next()?;
        Some(unconfined.as_str()).filter(|reason| !reason.is_empty())
    }

    /// Whether the kernel of the pod's namespace does not route its packets.
    pub fn is_virtual_machine(&self, pod: &PolicyPod) -> bool {
        self.unconfined(pod)
            .is_some_and(|cause| cause.contains(VIRTUAL_MACHINE))
    }

    /// One of the attachment's links, with its pod's rules. A container that is no pod has none.
    pub fn link(&self, attachment: &Attachment, name: String) -> Link<'_> {
        let pod = attachment.request.policy_pod();
        let isolation = pod.map(|pod| self.isolation(&pod, attachment.starts_closed));
        Link {
            name,
            addresses: attachment.request.ips().collect(),
            isolation: isolation.unwrap_or_default(),
        }
    }

    /// `starts_closed` decides while there is no state: switching policies on must not cut off the pods that already run.
    pub fn isolation(&self, pod: &PolicyPod, starts_closed: bool) -> Isolation<'_> {
        let settings = self.state.as_ref().map(|state| &state.settings);
        if settings.is_some_and(|settings| settings.exempt) {
            return Isolation::default();
        }
        if self.rules_of(pod).next().is_some() {
            return Isolation {
                ingress: self.rules_of(pod).find_map(|rules| rules.ingress.as_ref()),
                egress: self.rules_of(pod).find_map(|rules| rules.egress.as_ref()),
            };
        }
        let Some(settings) = settings else {
            return Isolation::closed(starts_closed, starts_closed);
        };
        // A pod that no policy selected may finish its shutdown.
        let (ingress, egress) = self.deleted.get(pod).copied().unwrap_or((true, true));
        Isolation::closed(
            ingress && settings.ingress_namespaces.contains(&pod.namespace),
            egress && settings.egress_namespaces.contains(&pod.namespace),
        )
    }
}

/// Deletes the node's table. Those inside pods go with their pods.
pub fn remove() -> Result<(), Error> {
    ManagedTable::remove([id()])
}

#[cfg(test)]
mod tests;
