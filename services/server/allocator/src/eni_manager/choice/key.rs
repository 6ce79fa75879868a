//! Decides the ADD of a pod that refers to a claim in its namespace by a key, instead of by the
//! pod's name.

use super::{Allocations, Decision, PodInfo, claim, with_shared_claim};
use crate::eni_manager::state::World;
use crate::eni_manager::work::Add;
use berth_domain::command::BindClaim;
use berth_domain::id::{ClaimIdentity, ClaimKey, ClaimName};
use berth_domain::row::Node;
use berthd_facts::annotations::STATIC_ANNOTATION;
use berthd_replica::failure::Failure;

/// Decides the ADD if the pod refers to an existing claim by key. Returns `None` if the pod has no
/// key, or the claim does not exist yet.
pub(super) fn decide(
    add: &Add,
    node: &Node,
    known: &PodInfo,
    allocations: &Allocations,
    world: &World<'_>,
) -> Option<Decision> {
    let asked = &add.pod_request.request.asked;
    if let Err(refusal) = asked.shared.checked() {
        return Some(Decision::Refuse(refusal.into()));
    }
    let key = asked.key()?.clone();
    let claim = world.view.claim(&name(add, &key))?;
    let policy = claim.policy;
    let decision = claim::decide(add, node, claim, allocations, world);
    Some(with_shared_claim(
        decision,
        BindClaim::Key { key, policy },
        known.version,
    ))
}

/// Returns the error for a key whose claim does not exist. The ADD cannot create the claim, because
/// the pod specifies no release policy.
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
