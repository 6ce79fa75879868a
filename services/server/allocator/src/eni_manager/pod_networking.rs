//! Applies a pod's PodNetworking rule to its ADD. Like its caller, [`super::choice`], this code
//! does no I/O.
//!
//! The CNI arguments and the pod's own annotations take precedence over the rule.

use super::state::World;
use crate::eni_manager::work::Add;
use crate::eni_model::{AddressKind, Need, NodeSpec, Requirements};
use crate::request::{AddressRequest, Pod};
use berth_domain::id::{ClusterName, Namespace, PodName, Zone};
use berth_domain::lending::may_select;
use berth_domain::outcome::Refusal;
use berth_domain::pod_networking::NAMESPACE_NAME;
use berth_domain::row::{Node, PodNetworking, VSwitch, VSwitchChoice};
use berthd_facts::Lookup;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Returns true if some PodNetworking rule selects by namespace labels, but the operator has not
/// reported the pod's namespace yet. This can happen because a pod may be reported before its
/// namespace. Selectors on the namespace's name do not count, because the ADD itself includes that
/// name.
pub(super) fn lacks_namespace(add: &Add, world: &World<'_>) -> bool {
    let rules = world.view.pod_networkings();
    let selectors = rules.filter_map(|rule| rule.spec.selector.namespaces.as_ref());
    let mut requirements = selectors.flat_map(|selector| &selector.requirements);
    let asks = requirements.any(|requirement| requirement.key.as_str() != NAMESPACE_NAME);
    let namespace = &add.request.pod.namespace;
    asks && !add.key.cluster.is_load_test() && !world.facts.namespace(&add.key.cluster, namespace).1
}

/// Returns the pod's requirements for an ENI on this node, or `None` if the node is in no pool.
/// Fails if the node can never meet them.
pub(super) fn need(
    pod: &Requirements<'_>,
    node: &Node,
    world: &World<'_>,
) -> Result<Option<Need>, Refusal> {
    match world.spec_of(node) {
        Some(spec) => spec.need(pod, world.view).map(Some),
        None => pod.check_without_enis(node.name.as_str()).map(|()| None),
    }
}

/// Returns a PodNetworking rule that may select the pod and would put it on a separate ENI. A rule
/// does that if it specifies other security groups than the node's pool, or a vSwitch outside the
/// pool. If there is such a rule, the ADD must wait until the labels of this exact pod are known.
pub(super) fn isolating_rule<'a>(
    add: &Add,
    node: &Node,
    world: &World<'a>,
) -> Option<&'a Arc<PodNetworking>> {
    let pool = world
        .view
        .pool_of(node)
        .filter(|_| !add.key.cluster.is_load_test())?;
    world.view.pod_networkings().find(|rule| {
        let groups = &rule.spec.security_groups;
        let is_outside =
            |row: &Arc<VSwitch>| row.cloud.is_some() && !pool.vswitches.contains(&row.id);
        let isolates = !groups.is_empty() && groups != pool.groups_of(node)
            || vswitches_in_zone(rule, node, world).iter().any(is_outside);
        isolates && may_select(rule, add.request.pod.namespace.as_str())
    })
}

/// Predicts the ENI requirements of a scheduled pod whose ADD has not arrived yet. Returns `None`
/// if the pod is unknown, already has a static address, or will be rejected.
pub(super) fn expected_need(
    cluster: &ClusterName,
    namespace: &Namespace,
    name: &PodName,
    spec: &NodeSpec,
    world: &World<'_>,
) -> Option<Need> {
    let Lookup::Known(fact, _) = world.facts.pod(cluster, namespace, name) else {
        return None;
    };
    let request = AddressRequest::of_pod(
        &Pod::with_fact(cluster, namespace, name, fact, world.facts),
        world.view,
    );
    if request.existing.is_some() || request.template().is_some() {
        return None;
    }
    let mut pod = Requirements {
        rule: request.rule.as_deref(),
        vswitch: request.asked.vswitch.get().copied(),
        ..Requirements::default()
    };
    if request.claim.checked().ok()?.is_some() {
        pod.address = AddressKind::NewStatic;
    }
    spec.need(&pod, world.view).ok()
}

/// Returns the rule's vSwitches that are usable in the node's zone.
fn vswitches_in_zone(rule: &PodNetworking, node: &Node, world: &World<'_>) -> Vec<Arc<VSwitch>> {
    let ids = rule.spec.vswitches.iter();
    let rows = ids.filter_map(|id| world.view.vswitch_by_id(*id));
    // A vSwitch or node without a zone matches every zone.
    let is_near = |row: &&Arc<VSwitch>| {
        let has_none = |zone: &Zone| zone.as_str().is_empty();
        row.zone == node.zone || has_none(&row.zone) || has_none(&node.zone)
    };
    rows.filter(is_near).cloned().collect()
}

/// Returns the rule's vSwitches that this node can use, in the order in which to try them. Returns
/// `None` if the rule names no vSwitches.
pub(super) fn candidates(
    rule: &PodNetworking,
    add: &Add,
    node: &Node,
    world: &World<'_>,
) -> Result<Option<Vec<Arc<VSwitch>>>, Refusal> {
    if rule.spec.vswitches.is_empty() {
        return Ok(None);
    }
    let mut found = vswitches_in_zone(rule, node, world);
    if found.is_empty() {
        let ids = rule.spec.vswitches.iter();
        let rows = ids.filter_map(|id| world.view.vswitch_by_id(*id));
        let unique_zones: BTreeSet<&str> = rows.map(|row| row.zone.as_str()).collect();
        let zones: Vec<&str> = unique_zones.into_iter().collect();
        let reason = format!(
            "PodNetworking {} has no vSwitch in zone {}, where node {} is; schedule the pod in zone {}",
            rule.name,
            node.zone,
            node.name,
            zones.join(" or ")
        );
        return Err(invalid("vswitch", reason));
    }
    match rule.spec.choice {
        VSwitchChoice::Ordered => {}
        VSwitchChoice::Random => {
            found.sort_by_key(|row| random_sort_key(row.id.0, &add.parameters))
        }
        VSwitchChoice::MostFree => {
            let free = |row: &Arc<VSwitch>| world.free.get(&row.id).copied().unwrap_or(0);
            found.sort_by_key(|row| Reverse(free(row)));
        }
    }
    Ok(Some(found))
}

/// Returns a pseudo-random sort key for a vSwitch. It is the same for every retry of one ADD, but
/// unrelated between pods.
fn random_sort_key(vswitch: u64, parameters: &[u8; 16]) -> u64 {
    let mut salted = blake3::Hasher::new();
    salted.update(parameters).update(&vswitch.to_le_bytes());
    let mut first = [0; 8];
    first.copy_from_slice(&salted.finalize().as_bytes()[..8]);
    u64::from_le_bytes(first)
}

fn invalid(field: &'static str, reason: String) -> Refusal {
    Refusal::Invalid { field, reason }
}
