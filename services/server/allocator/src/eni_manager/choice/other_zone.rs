//! Decides the ADD of a pod that was scheduled outside its claim's zone. If the pod's annotation
//! allows it, the claim gets a new address in the pod's zone.

use super::{Allocations, Decision, Plan, PodInfo, plan_new_address, pod_info_for_decision, room};
use crate::eni_manager::state::World;
use crate::eni_manager::work::Add;
use crate::eni_model::ClaimRequirements;
use berth_domain::command::BindClaim;
use berth_domain::id::{ClaimName, VSwitchId};
use berth_domain::outcome::Refusal;
use berth_domain::row::{Claim, Node};
use berthd_facts::annotations::OTHER_ZONE_ANNOTATION;
use berthd_replica::failure::Failure;

/// Checks that the claim's vSwitch can be used in the node's zone. A static address cannot move to
/// another zone.
pub(super) fn check_zone(
    name: &ClaimName,
    vswitch: VSwitchId,
    node: &Node,
    world: &World<'_>,
) -> Result<(), Refusal> {
    let Some(vswitch) = world.view.vswitch_by_id(vswitch) else {
        return Ok(());
    };
    // On a routed network (without ENIs), a vSwitch or node that has no zone matches every zone.
    let is_anywhere = vswitch.zone.as_str().is_empty() || node.zone.as_str().is_empty();
    if vswitch.zone == node.zone || node.pool.is_none() && is_anywhere {
        return Ok(());
    }
    let mut reason = format!(
        "{name} is in zone {}, but node {} is in zone {}, and a static address cannot change zones; schedule the pod in the claim's zone",
        vswitch.zone, node.name, node.zone
    );
    if name.pod().is_some() {
        reason += &format!(
            ", or annotate it with {OTHER_ZONE_ANNOTATION}=new-address to get a new address here"
        );
    }
    Err(Refusal::Invalid {
        field: "claim",
        reason,
    })
}

/// Returns a plan for giving the claim a new address in the node's zone. Fails with the error
/// `pinned` in any of these cases:
/// - The pod does not allow a new address.
/// - The pod requests a specific address or vSwitch.
/// - The claim is not named after the pod.
pub(super) fn decide(
    add: &Add,
    node: &Node,
    claim: &Claim,
    pinned: Refusal,
    allocations: &Allocations,
    world: &World<'_>,
) -> Result<Plan, Box<Decision>> {
    let refuse = |refusal| Box::new(Decision::Refuse(Failure::Refused(refusal)));
    let is_asked_for = !add.request.requested.is_empty() || add.request.vswitch.is_some();
    if claim.name.pod().is_none() || is_asked_for {
        return Err(refuse(pinned));
    }
    let known = match pod_info_for_decision(add, node, world) {
        Ok(known) => known,
        Err(parked) => return Err(Box::new(add_zone_error(*parked, &pinned))),
    };
    let Some(fact) = &known.fact else {
        return Err(refuse(pinned));
    };
    let may_leave = add
        .pod_request
        .request
        .asked
        .may_change_zone
        .checked()
        .map_err(refuse)?
        == Some(&true);
    // Require that Kubernetes still has this exact pod. The ADD of a deleted pod can arrive late.
    // It must not take the address from the replacement pod, which may be in the claim's zone.
    let is_its_own = fact.uid == add.request.pod.uid.as_str();
    if !may_leave || !is_its_own {
        return Err(refuse(pinned));
    }
    match plan(add, node, claim, &known, allocations, world) {
        Ok(plan) if !plan.candidates.is_empty() => Ok(plan),
        Ok(_) | Err(Failure::Missing { .. } | Failure::Refused(Refusal::NotFound { .. })) => {
            Err(refuse(pinned))
        }
        Err(failure) => Err(Box::new(Decision::Refuse(failure))),
    }
}

/// Adds the zone mismatch to the error message of an ADD that is waiting for the operator to report
/// its pod. The user can then see why the report is needed.
fn add_zone_error(parked: Decision, pinned: &Refusal) -> Decision {
    match parked {
        Decision::Park {
            until_ms,
            claim,
            failure: Failure::FactsMissing { cluster, reason },
        } => Decision::Park {
            until_ms,
            claim,
            failure: Failure::FactsMissing {
                cluster,
                reason: format!("{reason}; also, {pinned}"),
            },
        },
        other => other,
    }
}

fn plan(
    add: &Add,
    node: &Node,
    claim: &Claim,
    known: &PodInfo,
    allocations: &Allocations,
    world: &World<'_>,
) -> Result<Plan, Failure> {
    let of_claim = ClaimRequirements {
        vswitch: None,
        ..ClaimRequirements::of(claim)
    };
    let bind = BindClaim::Elsewhere(claim.id);
    let mut plan = plan_new_address(add, node, allocations, bind, Some(of_claim), known, world)?;
    let is_near = |id: VSwitchId| check_zone(&claim.name, id, node, world).is_ok();
    plan.candidates
        .retain(|row| row.id != claim.vswitch && is_near(row.id));
    room::check(add, node, allocations, &plan)?;
    Ok(plan)
}
