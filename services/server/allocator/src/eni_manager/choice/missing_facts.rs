//! Decides for a pod that the facts do not name. If its annotations suffice, the ADD goes on; otherwise it waits for facts, with
//! the reason. A node's agent follows the same rule while no leader answers (`berth_domain::lending`).

use super::{CLAIM_ANNOTATION, Known, STATIC_ANNOTATION, default_vswitch, of_zone, requirements};
use crate::eni_manager::pod_networking::isolating_rule;
use crate::eni_manager::state::World;
use crate::eni_manager::work::Add;
use crate::release_policy;
use berth_domain::command::FactsVersion;
use berth_domain::id::VSwitchId;
use berth_domain::lending::{may_be_of, may_forbid, may_rule};
use berth_domain::row::{AllocationType, Node, PodNetworking, Policy};
use berthd_facts::{FENCED, Lookup, PodFact};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// What an ADD can be decided on without the pod's facts; else why not, as the rest of a sentence.
pub(super) fn known(
    add: &Add,
    node: &Node,
    lookup: &Lookup,
    world: &World<'_>,
) -> Result<Known, String> {
    let last = world.facts.last_of(&add.key.cluster, &add.request.pod);
    let fact = match (&last, unnamed(add)) {
        (Some(fact), _) => told(add, fact),
        (None, Some(fact)) => fact,
        // Nobody reads Kubernetes for Berth here: without a word of the runtime every pod is an ordinary one.
        (None, None) if *lookup == Lookup::NoSource => Arc::default(),
        (None, None) => {
            return Err("the pod's annotations are not known, so Berth cannot tell whether it needs a static address (the container \
                runtime passes them if the network's main plugin has \
                \"capabilities\": {\"io.kubernetes.cri.pod-annotations\": true})".into());
        }
    };
    if last.is_none() {
        check_owner(add, &fact.annotations, world)?;
    }
    let is_told = *lookup != Lookup::NoSource;
    check_rules(add, node, (&fact.annotations, is_told), world)?;
    Ok(Known {
        version: world.facts.last_version(&add.key.cluster),
        fact: Some(fact),
        ..Known::default()
    })
}

/// Whether the pod's absence from these facts means only that they are late, or that it was deleted.
///
/// The operator, whose epochs are fenced, reports every pod of the API server, but its watch may lag for a minute. Those pods have a UUID.
/// The kubelet's static pods have a hash instead, and may never be reported.
pub(super) fn will_be_reported(add: &Add, facts: FactsVersion) -> bool {
    let groups = add.request.pod.uid.as_str().split('-');
    facts.epoch >= FENCED && groups.map(str::len).eq([8, 4, 4, 4, 12])
}

/// What is known of a pod that no source names: its annotations, if its runtime says them.
pub(super) fn unnamed(add: &Add) -> Option<Arc<PodFact>> {
    let said = add.request.annotations.as_ref()?;
    let annotations = { add.wishes.as_ref() }
        .map_or(said, |own| &own.annotations)
        .clone();
    Some(Arc::new(PodFact {
        uid: add.request.pod.uid.to_string(),
        annotations,
        ..PodFact::default()
    }))
}

/// Whose the pod is decides on a claim template's slot, and on whether its name has an ordinal.
fn check_owner(
    add: &Add,
    annotations: &BTreeMap<String, String>,
    world: &World<'_>,
) -> Result<(), String> {
    let pod = &add.request.pod;
    let said = annotations.get(STATIC_ANNOTATION);
    if said.is_some_and(|text| release_policy::parse(text) == Ok(Policy::OnScaleDown)) {
        return Err(format!(
            "the pod has {STATIC_ANNOTATION}=scale-down, so Berth must first confirm that it belongs to a StatefulSet"
        ));
    }
    if annotations.contains_key(CLAIM_ANNOTATION) || requirements::address_key(add).is_some() {
        return Ok(());
    }
    let mut templates = { world.view }.claim_templates_of(&add.key.cluster, &pod.namespace);
    match templates.find(|row| may_be_of(&row.workload, &pod.name)) {
        None => Ok(()),
        Some(row) => Err(format!(
            "the pod may need a static address from claim template {} (for {})",
            row.name, row.workload
        )),
    }
}

fn check_rules(
    add: &Add,
    node: &Node,
    (annotations, is_told): (&BTreeMap<String, String>, bool),
    world: &World<'_>,
) -> Result<(), String> {
    if add.key.cluster.is_load_test() {
        return Ok(());
    }
    let mut vswitches = of_zone(node, world.view).unwrap_or_default();
    vswitches.retain(|row| !default_vswitch::is_opt_in(row, node, world.view));
    let vswitches: BTreeSet<VSwitchId> = vswitches.iter().map(|row| row.id).collect();
    let mut own = [STATIC_ANNOTATION, CLAIM_ANNOTATION].iter();
    let is_static =
        own.any(|key| annotations.contains_key(*key)) || requirements::address_key(add).is_some();
    let namespace = add.request.pod.namespace.as_str();
    let mut rules = world.view.pod_networkings();
    // Without a source of facts a rule is passed over, unless it makes pods static or isolates them.
    let counts =
        |rule: &PodNetworking| is_told || matches!(rule.spec.allocation, AllocationType::Fixed(_));
    let matters = |rule: &&Arc<PodNetworking>| {
        counts(rule) && may_rule(rule, &vswitches, namespace)
            || is_static && may_forbid(rule, namespace)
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

/// With what its runtime says of the very pod that is started, which may be newer than the facts.
pub(super) fn told(add: &Add, fact: &Arc<PodFact>) -> Arc<PodFact> {
    if let Some(wishes) = &add.wishes {
        let annotations = wishes.annotations.clone();
        return Arc::new(PodFact {
            annotations,
            ..(**fact).clone()
        });
    }
    let said = add.request.annotations.iter().flatten();
    let news = said.filter(|(key, value)| fact.annotations.get(*key) != Some(*value));
    let news: Vec<_> = news
        .map(|(key, value)| (key.clone(), value.clone()))
        .collect();
    if news.is_empty() {
        return Arc::clone(fact);
    }
    let mut fact = (**fact).clone();
    fact.annotations.extend(news);
    Arc::new(fact)
}
