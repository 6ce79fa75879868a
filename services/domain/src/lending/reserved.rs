//! Determines which pods an agent must not start on its own while there is no leader.
//!
//! These are pods for which an arbitrary lent address may be wrong. They have or may get a static
//! address, or a PodNetworking rule or another setting restricts their addresses.

use crate::id::{ClusterName, Namespace, PodName, VSwitchId, WorkloadName};
use crate::ledger::Ledger;
use crate::pod_networking::NAMESPACE_NAME;
use crate::row::{AllocationType, EniType, LabelOperator, PodNetworking, PodSelector};
use crate::workload::pod_prefix;
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of namespaces in the list of pods that must wait for a leader. If there are
/// more, all pods must wait. The list must stay small, because it is sent to every node repeatedly.
const NAMESPACES_MAX: usize = 256;
/// The maximum number of claims whose pods are listed by name as having to wait for a leader. If a
/// namespace's claims do not fit within this limit, all pods of that namespace must wait.
const PODS_MAX: usize = 1_024;
/// The prefix of the names of KubeVirt's pods. It is followed by the virtual machine's name and a
/// random suffix. Any pod can have such a name, so the prefix is only a hint.
pub const VM_POD_PREFIX: &str = "virt-launcher-";

/// The pods that an agent must not serve while no leader is reachable.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodsNeedingLeader {
    /// The affected pods, by Kubernetes cluster and namespace. A cluster of `None` matches every
    /// cluster.
    pub namespaces: BTreeMap<(Option<ClusterName>, String), Pods>,
    /// True if all pods in all namespaces must wait for a leader.
    pub everywhere: bool,
}

/// A set of pods within one namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Pods {
    /// All pods of the namespace.
    All,
    /// The pods with these names. A trailing `*` matches any suffix, as in "web-*".
    Named(BTreeSet<String>),
}

/// Computes which pods must wait for a leader, instead of getting a lent address from their node's
/// agent. `lent` lists the vSwitches of those addresses.
///
/// The agent does not know the labels of pods or namespaces. So if a PodNetworking rule selects
/// namespaces by name, all pods of those namespaces must wait. Any other rule that could matter
/// makes all pods wait.
///
/// Pods that use a claim with a key are not listed, because the agent recognizes them by their
/// annotation.
pub fn pods_needing_leader(ledger: &Ledger, lent: &BTreeSet<VSwitchId>) -> PodsNeedingLeader {
    let mut reserved = PodsNeedingLeader::default();
    let mut left = PODS_MAX;
    let mut claimed = ledger.claim_namespaces();
    reserved.everywhere = claimed.len() > NAMESPACES_MAX;
    while !reserved.everywhere
        && let Some(((cluster, namespace), count)) = claimed.next()
    {
        let pods = match usize::try_from(*count) {
            Ok(count) if count <= left => {
                left -= count;
                Pods::Named(named_pods(ledger, cluster, namespace))
            }
            _ => Pods::All,
        };
        reserved.add((Some(cluster.clone()), namespace.to_string()), pods);
    }
    // Pods in a namespace with an egress claim must wait for a leader. A pod that the claim selects
    // must not start before its node has set up source NAT for it.
    for (claim, _) in ledger.egress_claims() {
        let name = &claim.name;
        let place = (Some(name.cluster.clone()), name.namespace.to_string());
        reserved.add(place, Pods::All);
    }
    // Include the pods of every claim template, even if the template has no claims at the moment.
    // The next pod would re-create a deleted claim.
    for row in ledger.claim_templates() {
        let place = (
            Some(row.name.cluster.clone()),
            row.name.namespace.to_string(),
        );
        reserved.add(place, pods_of(&row.workload));
    }
    for rule in ledger
        .pod_networkings()
        .filter(|rule| rules_out_lent(rule, lent))
    {
        match selected_namespaces(&rule.spec.selector) {
            Some(names) => {
                let places = names.into_iter().map(|name| (None, name));
                places.for_each(|place| reserved.add(place, Pods::All));
            }
            None => reserved.everywhere = true,
        }
    }
    // Namespaces with an address quota need a leader, because only the leader can count their
    // addresses.
    for quota in ledger.quotas().filter(|row| row.addresses.is_some()) {
        reserved.add(
            (Some(quota.cluster.clone()), quota.namespace.to_string()),
            Pods::All,
        );
    }
    // If a lent address is from a vSwitch that is restricted to some namespaces, all pods must wait
    // until the agent has returned it.
    let mut vswitches = lent.iter().filter_map(|id| ledger.vswitch(*id));
    reserved.everywhere |= vswitches.any(|row| !row.namespaces().is_empty());
    if reserved.everywhere || reserved.namespaces.len() > NAMESPACES_MAX {
        reserved.everywhere = true;
        reserved.namespaces.clear();
    }
    reserved
}

/// Returns the names of the namespace's pods that have their own claim. If the namespace has a
/// claim for a virtual machine or an IPAMClaim, the result also has a pattern that matches all
/// KubeVirt pods.
fn named_pods(ledger: &Ledger, cluster: &ClusterName, namespace: &Namespace) -> BTreeSet<String> {
    let claims = ledger.claims_of(cluster, namespace);
    let pods = claims.filter_map(|claim| {
        if claim.name.has_owner() {
            Some(format!("{VM_POD_PREFIX}*"))
        } else {
            claim.name.pod().map(ToString::to_string)
        }
    });
    pods.collect()
}

/// Returns a name pattern that matches the workload's pods, or all pods if their names are
/// unpredictable.
fn pods_of(workload: &WorkloadName) -> Pods {
    pod_prefix(workload.as_str()).map_or(Pods::All, |prefix| {
        Pods::Named(BTreeSet::from([prefix + "*"]))
    })
}

/// Returns true if the pod could belong to the workload, judging only by its name.
pub fn may_belong_to(workload: &WorkloadName, pod: &PodName) -> bool {
    pod_prefix(workload.as_str()).is_none_or(|prefix| pod.as_str().starts_with(&prefix))
}

/// Returns true if the PodNetworking rule could forbid static addresses for a pod in this
/// namespace.
pub fn may_forbid_static(rule: &PodNetworking, namespace: &str) -> bool {
    rule.spec.allocation == AllocationType::ElasticOnly && may_select(rule, namespace)
}

/// Returns true if the PodNetworking rule could select a pod in this namespace, and an ordinary
/// dynamic address from `vswitches` might then not satisfy it. The pod's labels are not considered.
pub fn may_restrict_address(
    rule: &PodNetworking,
    vswitches: &BTreeSet<VSwitchId>,
    namespace: &str,
) -> bool {
    may_select(rule, namespace) && rules_out_lent(rule, vswitches)
}

/// Returns true if the PodNetworking rule could select a pod in this namespace, whatever its labels
/// are.
pub fn may_select(rule: &PodNetworking, namespace: &str) -> bool {
    let names = selected_namespaces(&rule.spec.selector);
    names.is_none_or(|names| names.iter().any(|name| name.as_str() == namespace))
}

/// Returns true if the PodNetworking rule is limited to namespaces that it lists by name.
pub fn names_namespaces(rule: &PodNetworking) -> bool {
    selected_namespaces(&rule.spec.selector).is_some()
}

/// Returns true if an address that is lent from these vSwitches might not satisfy the rule. That is
/// the case if the rule requires static addresses, other vSwitches or a special ENI.
fn rules_out_lent(rule: &PodNetworking, lent: &BTreeSet<VSwitchId>) -> bool {
    let spec = &rule.spec;
    let is_elsewhere =
        !spec.vswitches.is_empty() && !lent.iter().all(|id| spec.vswitches.contains(id));
    matches!(spec.allocation, AllocationType::Fixed(_))
        || is_elsewhere
        || !spec.security_groups.is_empty()
        || spec.eni_type != EniType::Default
}

/// Returns the namespaces that the selector is limited to by name. Returns `None` if it could match
/// pods in any namespace.
fn selected_namespaces(selector: &PodSelector) -> Option<Vec<String>> {
    if selector.match_all {
        return None;
    }
    if selector.pods.is_none() && selector.namespaces.is_none() {
        return Some(Vec::new());
    }
    let requirements = selector
        .namespaces
        .iter()
        .flat_map(|label_selector| &label_selector.requirements);
    let mut by_name = requirements.filter(|requirement| {
        requirement.key.as_str() == NAMESPACE_NAME && requirement.operator == LabelOperator::In
    });
    let values = by_name.next()?.values.iter();
    Some(values.map(ToString::to_string).collect())
}

// === impl Reserved ===

impl PodsNeedingLeader {
    /// Adds these pods to those that are already listed for the namespace.
    fn add(&mut self, place: (Option<ClusterName>, String), pods: Pods) {
        let known = self
            .namespaces
            .entry(place)
            .or_insert_with(|| Pods::Named(BTreeSet::new()));
        match (known, pods) {
            (Pods::All, _) => {}
            (Pods::Named(known), Pods::Named(more)) => known.extend(more),
            (known, Pods::All) => *known = Pods::All,
        }
    }
}
