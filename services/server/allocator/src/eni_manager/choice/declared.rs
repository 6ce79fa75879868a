//! Delays an ADD until the Kubernetes objects that affect its pod have been applied to the ledger.
//! These objects are IPClaims, claim templates, PodNetworking rules and VSwitches. This code does
//! no I/O.

use super::Decision;
use crate::eni_manager::state::World;
use crate::eni_manager::work::Add;
use crate::request::{AddressRequest, Pod};
use berth_conventions::kind::Kind;
use berth_domain::command::{ClaimNote, Command, NoteClaim};
use berth_domain::row::{Claim, ClaimState};
use berth_proto::v1::DeclaredState;
use berthd_facts::declared::{Declared, is_created_with_resource};
use berthd_facts::{Lookup, NamedPod, PodFact};
use berthd_replica::failure::Failure;
use std::sync::Arc;

/// The longest time that pods wait for an object in these cases, where a longer wait might never
/// end:
/// - A new PodNetworking rule was refused. It may select every pod.
/// - An object is being deleted. The deletion may itself be waiting for the pod's rollout.
/// - A rule is pending, and the operator needs the pod in order to run.
const HOLD_MS: u64 = 30_000;
/// The shortest pause between two checks of whether the object has been applied. Later pauses grow
/// to a quarter of the time already waited.
const POLL_MIN_MS: u64 = 50;

/// Checks whether a Kubernetes object prevents the ADD from being decided now. Returns `None` if
/// the ADD can proceed. Otherwise the decision is one of these:
/// - Wait until the object has been applied to the ledger.
/// - End a claim that the pod got before the object was applied.
pub(super) fn decide(add: &Add, world: &World<'_>) -> Option<Decision> {
    let object = awaited_object(add, world);
    if let Some(claim) = &add.pod_request.request.existing
        && claim.first_add_wall_ms != 0
        && matches!(claim.state, ClaimState::Held { .. })
        && add.group.is_none()
        && should_end_claim(claim, object.as_deref(), add, world)
    {
        return Some(Decision::Claim(Box::new(Command::NoteClaim(NoteClaim {
            claim: claim.id,
            name: claim.name.clone(),
            note: ClaimNote::GivesWay(claim.generation),
        }))));
    }
    let mut why = object?.describe_problem();
    let cluster = &add.key.cluster;
    if world.facts.may_miss_changes(cluster) {
        why += &format!(
            ". If berth-operator cannot return, `berthctl operator dismiss --cluster {cluster}` lets pods start without it"
        );
    }
    let waited_ms = world.now_ms.saturating_sub(add.came_at_ms);
    Some(Decision::Park {
        until_ms: Some(world.now_ms + POLL_MIN_MS.max(waited_ms / 4)),
        claim: None,
        failure: Failure::ObjectAwaited { why },
    })
}

/// Returns true if the claim of the pod's previous sandbox should now be ended. This handles a
/// race: the pod got its claim just before the creation of a template, rule or IPClaim that was
/// meant to apply to it.
fn should_end_claim(
    claim: &Claim,
    awaited: Option<&Declared>,
    add: &Add,
    world: &World<'_>,
) -> bool {
    // Pods may start before their objects are applied, and get addresses that those objects assign
    // to other pods. The ledger then keeps rejecting the objects until the pods' claims end.
    if let Some(object) = awaited {
        let replaces_claim = object.kind == Kind::IPClaimTemplate && claim.name.pod().is_some()
            || object.claim(&add.key.cluster).as_ref() == Some(&claim.name);
        return replaces_claim
            && object.fact.state() == DeclaredState::Refused
            && is_created_with_resource(claim, object.fact.created_wall_ms);
    }
    let is_replaced = |request: &AddressRequest| {
        (add.request.vswitch.is_none() || request.asked.shared.get().is_some())
            && request.should_end_own_claim(world.view, world.facts)
    };
    match &add.pod_request.lookup {
        // The operator's report may still describe the previous pod with this name, so evaluate the
        // request of that pod.
        Some(Lookup::Known(fact, _))
            if !add.pod_request.is_reported && add.key.is_of_cluster_network() =>
        {
            let pod = Pod::reported(named(add, Arc::clone(fact), world), world.facts);
            is_replaced(&AddressRequest::of_pod(&pod, world.view))
        }
        _ => is_replaced(&add.pod_request.request),
    }
}

fn named(add: &Add, fact: Arc<PodFact>, world: &World<'_>) -> NamedPod {
    let pod = &add.request.pod;
    NamedPod {
        cluster: add.key.cluster.clone(),
        namespace: pod.namespace.clone(),
        name: pod.name.clone(),
        fact,
        namespace_labels: Arc::new(world.facts.namespace(&add.key.cluster, &pod.namespace).0),
    }
}

/// Returns the Kubernetes object that the ADD must wait for, if any.
fn awaited_object(add: &Add, world: &World<'_>) -> Option<Arc<Declared>> {
    let wishes = &add.pod_request;
    let own = wishes.own_claim.as_ref()?;
    let objects = world.facts.unsettled_in(&own.cluster, &own.namespace);
    if objects.is_empty() {
        return None;
    }
    let pod = named(add, wishes.fact.clone().unwrap_or_default(), world);
    objects.into_iter().find(|object| {
        // The pod may already have a claim that is clearly older than the object. Such a claim
        // takes precedence over a template. It also takes precedence over an IPClaim that has a
        // different name but lists the same address.
        let has_older = wishes.request.existing.as_ref().is_some_and(|claim| {
            !is_created_with_resource(claim, object.fact.created_wall_ms)
                && object.claim(&own.cluster).as_ref() != Some(&claim.name)
        });
        let names_address = add
            .request
            .requested
            .iter()
            .any(|address| object.fact.addresses.contains(&address.to_string()));
        let concerns = if object.concerns(&pod, wishes.knows_owner) {
            object.kind != Kind::IPClaimTemplate || !has_older
        } else {
            names_address && !has_older
        };
        concerns && delays_pod(object, &pod, add, world)
    })
}

/// Returns true if a pod should wait for this Kubernetes object, which is pending, rejected or
/// being deleted. Pods do not wait for a rejected edit, because the object's previous version stays
/// in force in the ledger.
fn delays_pod(object: &Declared, pod: &NamedPod, add: &Add, world: &World<'_>) -> bool {
    let view = world.view;
    let for_ms = world.now_ms.saturating_sub(object.since_ms);
    match (object.fact.state(), &object.kind) {
        (DeclaredState::Terminating, kind) => {
            matches!(kind, Kind::IPClaim | Kind::IPClaimTemplate) && for_ms < HOLD_MS
        }
        (DeclaredState::Pending, Kind::PodNetworking) => {
            for_ms < HOLD_MS
                || !world
                    .facts
                    .is_needed_by_operator(&pod.cluster, &add.request.pod)
        }
        (DeclaredState::Pending, _) => true,
        (_, Kind::PodNetworking)
            if view
                .pod_networkings()
                .all(|row| row.name.as_str() != object.name) =>
        {
            object.age_ms + for_ms < HOLD_MS
        }
        (_, Kind::IPClaim) => {
            let claim = object
                .claim(&pod.cluster)
                .and_then(|name| view.claim(&name));
            claim.is_none_or(|claim| is_created_with_resource(claim, object.fact.created_wall_ms))
        }
        (_, Kind::IPClaimTemplate) => {
            !view
                .claim_templates_of(&pod.cluster, &pod.namespace)
                .any(|row| {
                    row.name.name.as_str() == object.name
                        || pod.fact.is_selected_by(row.selection())
                })
        }
        (_, Kind::VSwitch) => view.vswitches().all(|row| row.name.as_str() != object.name),
        _ => false,
    }
}
