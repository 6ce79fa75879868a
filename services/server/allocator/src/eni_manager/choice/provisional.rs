//! Handles the first pod of a provisional claim, which Berth has created for an address that a pod
//! template names. The claim gets the name and the release policy that the pod's ADD would have
//! given to a new claim.

use super::{Decision, key};
use crate::eni_manager::state::World;
use crate::eni_manager::work::Add;
use berth_domain::command::{ClaimNote, Command, CreateClaim, NoteClaim};
use berth_domain::row::Policy;
use berthd_replica::failure::Failure;

/// Returns the decision that converts the claim. Returns `None` if the pod does not request a
/// provisional claim's address, or can use that claim as it is.
pub(super) fn decide(add: &Add, world: &World<'_>) -> Option<Decision> {
    let requested = &add.request.requested;
    let held = world.view.claim_with(*requested.first()?)?;
    let asked = &add.pod_request.request.asked;
    let policy = asked.policy_of_new_claim().ok()??;
    let ends_with_pod = matches!(policy, Policy::Delete | Policy::OnScaleDown);
    asked.shared.checked().ok()?;
    let name = match asked.key() {
        Some(key) if !ends_with_pod || key.address().is_none() => key::name(add, key),
        _ => add.pod_request.own_claim.clone()?,
    };
    if !held.yields_to(&name) || !requested.iter().all(|at| held.addresses.contains(at)) {
        return None;
    }
    if name == held.name {
        // An ADD that allocates several interfaces together cannot propose an extra command. In
        // that case, the leader's periodic check sets the claim's policy later.
        let is_due = policy != held.policy && held.is_policy_assumed() && add.group.is_none();
        let note = NoteClaim {
            claim: held.id,
            name,
            note: ClaimNote::Policy(policy),
        };
        return is_due.then(|| Decision::Claim(Box::new(Command::NoteClaim(note))));
    }
    if world.view.claim(&name).is_some() {
        return None;
    }
    let claim = CreateClaim {
        name,
        vswitch: held.vswitch,
        addresses: held.addresses.clone(),
        policy,
        security_groups: Vec::new(),
    };
    Some(Decision::Refuse(Failure::ClaimNeeded(Box::new(claim))))
}
