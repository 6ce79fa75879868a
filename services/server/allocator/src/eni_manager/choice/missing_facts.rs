//! Handles the ADD of a pod that the operator has not reported yet. The ADD proceeds if the pod's
//! annotations are enough to decide it, and otherwise waits for the report. A node's agent applies
//! the same rule when no leader is available (see `berth_domain::lending`).

use super::{PodInfo, default_vswitch, vswitches_in_zone};
use crate::eni_manager::pod_networking::isolating_rule;
use crate::eni_manager::state::World;
use crate::eni_manager::work::Add;
use crate::request::Part;
use berth_domain::command::FactsVersion;
use berth_domain::id::VSwitchId;
use berth_domain::lending::{may_forbid_static, may_restrict_address, names_namespaces};
use berth_domain::row::{AllocationType, Node, PodNetworking};
use berthd_facts::annotations::STATIC_ANNOTATION;
use berthd_facts::{Lookup, OPERATOR_EPOCH_MIN, PodFact};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Tries to collect enough information to decide the ADD, although the operator has not reported
/// the pod. If that is not possible, returns the reason, which the caller appends to its error
/// message.
pub(super) fn known(
    add: &Add,
    node: &Node,
    lookup: &Lookup,
    world: &World<'_>,
) -> Result<PodInfo, String> {
    let cluster = &add.key.cluster;
    // If the operator is down and needs this pod in order to start, the pod must not wait for the
    // operator. Such a pod waits only for a template or rule that targets its namespace, or for a
    // rule that isolates it.
    let is_needed = add.key.is_of_cluster_network()
        && world.facts.away_ms(cluster).is_some()
        && world.facts.is_needed_by_operator(cluster, &add.request.pod);
    let fact = match &add.pod_request.fact {
        Some(fact) => Arc::clone(fact),
        // The container runtime passed no annotations, and no report can be awaited. Treat the pod
        // as an ordinary one.
        None if *lookup == Lookup::NoSource || is_needed => Arc::default(),
        None => {
            return Err("the pod's annotations are not known, so Berth cannot tell whether it needs a static address (the container \
                runtime passes them if the network's main plugin has \
                \"capabilities\": {\"io.kubernetes.cri.pod-annotations\": true})".into());
        }
    };
    if !world.facts.is_dismissed(cluster) {
        if !add.pod_request.knows_owner {
            check_owner(add, world)?;
        }
        let has_source = *lookup != Lookup::NoSource;
        check_rules(add, node, has_source, is_needed, world)?;
    }
    Ok(PodInfo {
        version: world.facts.last_version(cluster),
        fact: Some(fact),
        ..PodInfo::default()
    })
}

/// Returns true if the operator is certain to report this pod. If the pod is missing from the
/// reports, then either the report is late or the pod was deleted.
///
/// Reports with an epoch of at least `OPERATOR_EPOCH_MIN` come from the operator. It reports every
/// pod in the API server, although its watch may lag by a minute. Those pods have a UUID as their
/// UID. The kubelet's own static pods have a hash instead, and may never be reported.
pub(super) fn will_be_reported(add: &Add, facts: FactsVersion) -> bool {
    let groups = add.request.pod.uid.as_str().split('-');
    facts.epoch >= OPERATOR_EPOCH_MIN && groups.map(str::len).eq([8, 4, 4, 4, 12])
}

/// Fails if the ADD cannot be decided without knowing the pod's owner. The owner determines whether
/// a claim template applies, and whether the pod belongs to a StatefulSet.
fn check_owner(add: &Add, world: &World<'_>) -> Result<(), String> {
    let pod = &add.request.pod;
    let asked = &add.pod_request.request.asked;
    if asked.needs_stateful_set {
        return Err(format!(
            "the pod has {STATIC_ANNOTATION}=scale-down, so Berth must first confirm that it belongs to a StatefulSet"
        ));
    }
    if asked.key().is_some() || asked.shared.checked().is_err() {
        return Ok(());
    }
    let mut templates = { world.view }.claim_templates_of(&add.key.cluster, &pod.namespace);
    match templates.find(|row| row.selection().may_select(&pod.name)) {
        None => Ok(()),
        Some(row) => Err(format!(
            "the pod may need a static address from claim template {} (for {})",
            row.name,
            row.selection()
        )),
    }
}

/// Fails if a PodNetworking rule may apply to the pod. If the absent operator needs the
/// pod (`is_needed`), rules that could select any namespace are ignored, unless they
/// isolate their pods.
fn check_rules(
    add: &Add,
    node: &Node,
    has_source: bool,
    is_needed: bool,
    world: &World<'_>,
) -> Result<(), String> {
    if add.key.cluster.is_load_test() {
        return Ok(());
    }
    let mut vswitches = vswitches_in_zone(node, world.view).unwrap_or_default();
    vswitches.retain(|row| !default_vswitch::is_opt_in(row, node, world.view));
    let vswitches: BTreeSet<VSwitchId> = vswitches.iter().map(|row| row.id).collect();
    let asked = &add.pod_request.request.asked;
    let is_static = asked.key().is_some() || !matches!(asked.policy, Part::Open);
    let namespace = add.request.pod.namespace.as_str();
    let rules = world.view.pod_networkings();
    let mut rules = rules.filter(|rule| !is_needed || names_namespaces(rule));
    // If no operator reports the cluster's Kubernetes state, most PodNetworking rules do not make
    // the ADD wait. It waits only for a rule that concerns static addresses or requires separate
    // ENIs.
    let counts = |rule: &PodNetworking| {
        has_source || matches!(rule.spec.allocation, AllocationType::Fixed(_))
    };
    let matters = |rule: &&Arc<PodNetworking>| {
        counts(rule) && may_restrict_address(rule, &vswitches, namespace)
            || is_static && may_forbid_static(rule, namespace)
    };
    match rules
        .find(matters)
        .or_else(|| isolating_rule(add, node, world))
    {
        None => Ok(()),
        Some(rule) => Err(format!(
            "PodNetworking {} may apply to the pod, so Berth cannot choose its address yet",
            rule.name
        )),
    }
}

/// Merges the annotations that the container runtime sent with the ADD into the operator's report
/// of the pod. The runtime's annotations win, because they describe exactly this pod and may be
/// newer than the report.
pub(super) fn with_runtime(add: &Add, fact: Option<Arc<PodFact>>) -> Option<Arc<PodFact>> {
    let Some(from_runtime) = &add.request.annotations else {
        return fact;
    };
    let mut fact = fact.unwrap_or_else(|| {
        Arc::new(PodFact {
            uid: add.request.pod.uid.to_string(),
            ..PodFact::default()
        })
    });
    if from_runtime
        .iter()
        .any(|(key, value)| fact.annotations.get(key) != Some(value))
    {
        let template = Arc::make_mut(&mut Arc::make_mut(&mut fact).template);
        template.annotations.extend(from_runtime.clone());
    }
    Some(fact)
}
