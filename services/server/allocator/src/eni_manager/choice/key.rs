//! Chooses for a pod that names a claim of its namespace by key.

use super::{Allocations, Decision, Known, claim, shared};
use crate::eni_manager::state::World;
use crate::eni_manager::work::Add;
use berth_domain::command::BindClaim;
use berth_domain::id::{ClaimIdentity, ClaimKey, ClaimName};
use berth_domain::row::Node;
use berthd_facts::annotations::STATIC_ANNOTATION;
use berthd_replica::failure::Failure;

/// None = it names none, or one that is still to be made.
pub(super) fn decide(
    add: &Add,
    node: &Node,
    known: &Known,
    allocations: &Allocations,
    world: &World<'_>,
) -> Option<Decision> {
    let asked = &add.wishes.request.asked;
    if let Err(refusal) = asked.shared.checked() {
        return Some(Decision::Refuse(refusal.into()));
    }
    let key = asked.key()?.clone();
    let claim = world.view.claim(&name(add, &key))?;
    let policy = claim.policy;
    let decision = claim::decide(add, node, claim, allocations, world);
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
