//! Enforces NetworkPolicies with nftables. This module turns a node's policy state into nftables
//! tables for the node and for its pods. Building the tables does no I/O.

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

/// The direction of traffic, from the pod's point of view.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Direction {
    Ingress,
    Egress,
}

/// The node's NetworkPolicy state, with its sets of peers converted to nftables sets.
#[derive(Debug, Default)]
pub struct Policies {
    /// The policy state. It is `None` until it has been received from the servers or restored from
    /// an earlier agent process.
    state: Option<NodeState>,
    /// The pods that are still running although Kubernetes has deleted them. The two flags tell
    /// whether the pod was isolated for ingress and for egress.
    deleted: HashMap<PolicyPod, (bool, bool)>,
    /// The pod rules that this node has computed itself. They are kept for pods whose rules from
    /// the servers (in `state`) are missing or older.
    local: HashMap<PolicyPod, PodPolicy>,
    /// Maps the ID of each peer set to its IPv4 and IPv6 nftables sets.
    sets: BTreeMap<u64, [Set; 2]>,
    /// The IP blocks (CIDRs) of each rule group in `state` and `local`, converted to nftables sets.
    blocks: HashMap<RuleGroupId, Arc<[Blocks]>>,
    cache: cache::Cache,
    /// Hashes the content of chains and sets to form their names. The key is random, so that one
    /// tenant cannot craft rules whose name collides with another tenant's.
    hasher: RandomState,
    /// True if the eBPF fast path is in use. Packets that carry its mark have already been checked
    /// against the policies.
    has_fast_path: bool,
}

/// The NetworkPolicy rules that apply to one pod. `None` means that all traffic in that direction
/// is allowed.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Isolation<'a> {
    pub ingress: Option<&'a Rules>,
    pub egress: Option<&'a Rules>,
}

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

    fn rules_for(self, direction: Direction) -> Option<&'a Rules> {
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

    /// Replaces the policy state, and converts only the peer sets that have changed. `running`
    /// lists the pods that are running on this node, so that deleted pods keep their isolation.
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

    /// Replaces the rules that this node has computed itself. Entries are dropped if the state from
    /// the servers already supersedes them.
    pub fn set_local(&mut self, mut local: HashMap<PolicyPod, PodPolicy>) {
        if let Some(state) = &self.state {
            local.retain(|_, local| !state.supersedes(local));
        }
        self.local = local;
        self.convert_blocks();
    }

    /// Returns true if the node is still waiting for the servers to send this pod's rules.
    pub fn awaits_rules(&self, pod: &PolicyPod, starts_closed: bool) -> bool {
        let is_unknown = self.state.as_ref().map_or(starts_closed, |state| {
            !state.settings.exempt
                && state.rules_of(pod).is_none()
                && !self.deleted.contains_key(pod)
        });
        is_unknown || self.local.contains_key(pod)
    }

    /// Returns true if the pod's traffic is blocked for lack of rules. That is so in two cases:
    /// - The pod is isolated in some direction, and has no rule that allows any traffic in that
    ///   direction.
    /// - One of the pod's rules refers to a peer set that the node does not have.
    pub fn is_closed(&self, pod: &PolicyPod, starts_closed: bool) -> bool {
        let Isolation { ingress, egress } = self.isolation(pod, starts_closed);
        ingress.into_iter().chain(egress).any(|rules| {
            rules.groups.is_empty() || rules.set_ids().any(|id| !self.sets.contains_key(&id))
        })
    }

    /// Returns the known rules of a pod: first those sent by the servers, then those computed on
    /// this node.
    fn rules_of(&self, pod: &PolicyPod) -> impl Iterator<Item = &PodPolicy> + use<'_> {
        let sent = self.state.as_ref().and_then(|state| state.rules_of(pod));
        sent.into_iter().chain(self.local.get(pod))
    }

    /// Returns true if any pod in the cluster may be isolated by a NetworkPolicy. Other nodes then
    /// rely on packets having genuine source addresses.
    pub fn any_pod_may_be_isolated(&self) -> bool {
        self.state.as_ref().is_none_or(NodeState::has_policies)
            || !self.local.values().all(PodPolicy::is_open)
    }

    /// Checks whether the pod could bypass a packet filter inside its own network namespace. If so,
    /// returns the reason.
    pub fn unconfined(&self, pod: &PolicyPod) -> Option<&str> {
        let PodPolicy { unconfined, .. } = self.rules_of(pod).next()?;
        Some(unconfined.as_str()).filter(|reason| !reason.is_empty())
    }

    /// Returns true if the pod is a virtual machine. Its packets are then not routed by the kernel
    /// in the pod's network namespace.
    pub fn is_virtual_machine(&self, pod: &PolicyPod) -> bool {
        self.unconfined(pod)
            .is_some_and(berth_proto::unconfined::is_virtual_machine)
    }

    /// Describes the attachment's interface called `name`, together with the policy rules of its
    /// pod. A container that is not a Kubernetes pod has no rules.
    pub fn link(&self, attachment: &Attachment, name: String) -> Link<'_> {
        let pod = attachment.request.policy_pod();
        let isolation = pod.map(|pod| self.isolation(&pod, attachment.starts_closed));
        Link {
            name,
            addresses: attachment.request.ips().collect(),
            isolation: isolation.unwrap_or_default(),
        }
    }

    /// Returns the NetworkPolicy rules that apply to `pod`.
    ///
    /// Until the node knows the policy state, all of the pod's traffic is blocked if
    /// `starts_closed` is true, and allowed otherwise. The flag is set per pod, so that enabling
    /// policies does not cut off pods that are already running.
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
        // No rules are known for the pod, so block each direction in which its namespace has
        // policies. A pod that Kubernetes has deleted is blocked only in the directions in which it
        // was isolated before. That lets it finish shutting down.
        let (ingress, egress) = self.deleted.get(pod).copied().unwrap_or((true, true));
        Isolation::closed(
            ingress && settings.ingress_namespaces.contains(&pod.namespace),
            egress && settings.egress_namespaces.contains(&pod.namespace),
        )
    }
}

/// Deletes the node's NetworkPolicy table. The tables inside pods are deleted together with their
/// pods.
pub fn remove() -> Result<(), Error> {
    ManagedTable::remove([id()])
}

#[cfg(test)]
mod tests;
