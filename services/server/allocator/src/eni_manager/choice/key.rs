//! Chooses for a pod that names a claim of its namespace by key.

use super::{
    Allocations, CLAIM_ANNOTATION, Decision, Known, STATIC_ANNOTATION, claim, requirements, shared,
};
use crate::eni_manager::pod_networking::no_statics;
use crate::eni_manager::state::World;
use crate::eni_manager::work::Add;
use berth_domain::command::BindClaim;
use berth_domain::id::{ClaimIdentity, ClaimKey, ClaimName};
use berth_domain::outcome::Refusal;
use berth_domain::row::{AllocationType, Node};
use berthd_facts::PodFact;
use berthd_facts::annotations::{self, Said};
use berthd_replica::failure::Failure;

/// The key that a pod names for this interface, or that of its annotated address.
pub(super) fn asked(add: &Add, fact: Option<&PodFact>) -> Result<Option<ClaimKey>, Failure> {
    if let Some(key) = requirements::address_key(add) {
        return Ok(Some(key.clone()));
    }
    let said = fact.and_then(|fact| fact.annotations.get(CLAIM_ANNOTATION));
    let key = said.map(|text| ClaimKey::new(text)).transpose();
    key.map_err(|error| refused(error.to_string()))
}

/// With the key in the letter case of the claim that has it.
pub(super) fn meant(add: &Add, mut said: Said, world: &World<'_>) -> Said {
    if let Ok(key) = ClaimKey::new(&said.value) {
        let name = name(add, &key);
        said.value = annotations::meant(key.as_str(), world.view.keys_like(&name)).to_owned();
    }
    said
}

/// None = it names none, or one that is still to be made.
pub(super) fn decide(
    add: &Add,
    node: &Node,
    known: &Known,
    allocations: &Allocations,
    world: &World<'_>,
) -> Option<Decision> {
    let key = match asked(add, known.fact.as_deref()) {
        Ok(key) => key?,
        Err(failure) => return Some(Decision::Refuse(failure)),
    };
    let rule = known.rule.as_ref();
    if let Some(rule) = rule.filter(|rule| rule.spec.allocation == AllocationType::ElasticOnly) {
        return Some(Decision::Refuse(refused(no_statics(rule))));
    }
    let claim = world.view.claim(&name(add, &key))?;
    let policy = claim.policy;
    let decision = claim::decide(add, node, claim, allocations, world);
    let decision = requirements::with_rival(add, decision);
    Some(shared(
        decision,
        BindClaim::Key { key, policy },
        known.version,
    ))
}

/// Nobody has made it, and the pod does not say how long it would last.
pub(super) fn missing(add: &Add, key: &ClaimKey) -> Failure {
    Failure::Missing {
        what: "claim",
        name: name(add, key).to_string(),
        advice: format!(
            "create it with `berthctl claim create`, or also annotate the pod with {STATIC_ANNOTATION}"
        ),
    }
}

pub(super) fn name(add: &Add, key: &ClaimKey) -> ClaimName {
    ClaimName {
        cluster: add.key.cluster.clone(),
        namespace: add.request.pod.namespace.clone(),
        identity: ClaimIdentity::Key(key.clone()),
    }
}

fn refused(reason: String) -> Failure {
    let field = CLAIM_ANNOTATION;
    Failure::Refused(Refusal::Invalid { field, reason })
}
