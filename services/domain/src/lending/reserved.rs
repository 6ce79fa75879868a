//! Pods that only a leader can serve: they have a static address, or may get one, or a rule may want them elsewhere.

use crate::id::{ClusterName, Namespace, PodName, VSwitchId, WorkloadName};
use crate::ledger::Ledger;
use crate::pod_networking::NAMESPACE_NAME;
use crate::row::{AllocationType, EniType, LabelOperator, PodNetworking, PodSelector};
use crate::workload::pod_prefix;
use std::collections::{BTreeMap, BTreeSet};

/// More are not named one by one: the list goes to every node, again and again.
const NAMESPACES_MAX: usize = 256;
/// The same for the pods of all namespaces together. Of a namespace that has more than are left, all are meant.
const PODS_MAX: usize = 1_024;
/// KubeVirt's pods are named with this, their virtual machine, and a random end. It proves nothing.
pub const VM_POD_PREFIX: &str = "virt-launcher-";

/// Whose pods wait for a leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reserved {
    /// By namespace, each of one Kubernetes cluster; none = of every one.
    pub namespaces: BTreeMap<(Option<ClusterName>, String), Pods>,
    /// Any pod may be meant.
    pub everywhere: bool,
}

/// Which pods of a namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Pods {
    /// Every one.
    All,
    /// Those with these names; "web-*" are all that begin with "web-".
    Named(BTreeSet<String>),
}

/// By what the ledger has now. `lent`: the vSwitches of what the agent would give them.
///
/// Labels are not known on a node, so a rule counts for all pods of the namespaces that it names by their own name, and else for all. A claim with a
/// key reserves nothing: its pods have an annotation, which a node knows or has to know.
pub fn reserved(ledger: &Ledger, lent: &BTreeSet<VSwitchId>) -> Reserved {
    let mut reserved = Reserved::default();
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
    // A selected pod must not start before its node translates it.
    for (claim, _) in ledger.egress_claims() {
        let name = &claim.name;
        let place = (Some(name.cluster.clone()), name.namespace.to_string());
        reserved.add(place, Pods::All);
    }
    // A slot's claim may have ended; the next pod makes it again.
    for row in ledger.claim_templates() {
        let place = (
            Some(row.name.cluster.clone()),
            row.name.namespace.to_string(),
        );
        reserved.add(place, pods_of(&row.workload));
    }
    for rule in ledger.pod_networkings().filter(|rule| matters(rule, lent)) {
        match named(&rule.spec.selector) {
            Some(names) => {
                let places = names.into_iter().map(|name| (None, name));
                places.for_each(|place| reserved.add(place, Pods::All));
            }
            None => reserved.everywhere = true,
        }
    }
    // Only the leader can count a namespace's addresses.
    for quota in ledger.quotas().filter(|row| row.addresses.is_some()) {
        reserved.add(
            (Some(quota.cluster.clone()), quota.namespace.to_string()),
            Pods::All,
        );
    }
    // Until the agent has returned them.
    let mut vswitches = lent.iter().filter_map(|id| ledger.vswitch(*id));
    reserved.everywhere |= vswitches.any(|row| !row.namespaces().is_empty());
    if reserved.everywhere || reserved.namespaces.len() > NAMESPACES_MAX {
        reserved.everywhere = true;
        reserved.namespaces.clear();
    }
    reserved
}

/// Those that have a claim of their own, or may be of a virtual machine that has one.
fn named_pods(ledger: &Ledger, cluster: &ClusterName, namespace: &Namespace) -> BTreeSet<String> {
    let claims = ledger.claims_of(cluster, namespace);
    let pods = claims.filter_map(|claim| match claim.name.has_owner() {
        true => Some(format!("{VM_POD_PREFIX}*")),
        false => claim.name.pod().map(ToString::to_string),
    });
    pods.collect()
}

/// By the names that they get.
fn pods_of(workload: &WorkloadName) -> Pods {
    pod_prefix(workload.as_str()).map_or(Pods::All, |prefix| {
        Pods::Named(BTreeSet::from([prefix + "*"]))
    })
}

/// Whether a workload may have made a pod, as far as its name says.
pub fn may_be_of(workload: &WorkloadName, pod: &PodName) -> bool {
    pod_prefix(workload.as_str()).is_none_or(|prefix| pod.as_str().starts_with(&prefix))
}

/// Whether a rule may keep a pod of this namespace from having a static address.
pub fn may_forbid(rule: &PodNetworking, namespace: &str) -> bool {
    rule.spec.allocation == AllocationType::ElasticOnly && may_select(rule, namespace)
}

/// Whether a rule may have something else for a pod of this namespace than an address of these vSwitches; of its labels nothing is known.
pub fn may_rule(rule: &PodNetworking, vswitches: &BTreeSet<VSwitchId>, namespace: &str) -> bool {
    may_select(rule, namespace) && matters(rule, vswitches)
}

/// Whether a rule may select a pod of this namespace, whose labels are not known.
pub fn may_select(rule: &PodNetworking, namespace: &str) -> bool {
    let names = named(&rule.spec.selector);
    names.is_none_or(|names| names.iter().any(|name| name.as_str() == namespace))
}

/// Whether a pod that the rule is for could not have what is lent.
fn matters(rule: &PodNetworking, lent: &BTreeSet<VSwitchId>) -> bool {
    let spec = &rule.spec;
    let is_elsewhere =
        !spec.vswitches.is_empty() && !lent.iter().all(|id| spec.vswitches.contains(id));
    matches!(spec.allocation, AllocationType::Fixed(_))
        || is_elsewhere
        || !spec.security_groups.is_empty()
        || spec.eni_type != EniType::Default
}

/// The only namespaces of which a selector can select pods; none = of any.
fn named(selector: &PodSelector) -> Option<Vec<String>> {
    if selector.match_all {
        return None;
    }
    if selector.pods.is_none() && selector.namespaces.is_none() {
        return Some(Vec::new());
    }
    let requirements = selector.namespaces.iter().flat_map(|one| &one.requirements);
    let mut by_name = requirements
        .filter(|one| one.key.as_str() == NAMESPACE_NAME && one.operator == LabelOperator::In);
    let values = by_name.next()?.values.iter();
    Some(values.map(ToString::to_string).collect())
}

// === impl Reserved ===

impl Reserved {
    /// These too.
    fn add(&mut self, place: (Option<ClusterName>, String), pods: Pods) {
        let known = self.namespaces.entry(place);
        let known = known.or_insert_with(|| Pods::Named(BTreeSet::new()));
        match (known, pods) {
            (Pods::All, _) => {}
            (Pods::Named(known), Pods::Named(more)) => known.extend(more),
            (known, Pods::All) => *known = Pods::All,
        }
    }
}
