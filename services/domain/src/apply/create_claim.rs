//! Creates a claim. It gets either free addresses, one for each IP family, or the addresses that
//! its running pod already has.

mod in_use;
mod provisional;

pub(super) use in_use::adopt;
pub use in_use::{find_adoptable_allocation, is_adoptable};
pub(super) use provisional::create_provisional;
pub use provisional::find_provisional_claim;

use super::{
    Context, Decided, Decision, ending, given, invalid, is_shared_eni_primary, recovering,
    security_groups, set_claim_template,
};
use crate::command::CreateClaim;
use crate::id::{ClaimId, ClaimIdentity, ClaimName, Generation};
use crate::legacy;
use crate::outcome::{Outcome, Refusal};
use crate::row::{
    AddressState, Allocation, Change, Claim, ClaimState, LastUse, OnEni, Phase, Policy, Provenance,
    VSwitch,
};
use std::net::IpAddr;
use std::sync::Arc;

pub(super) fn decide(context: &Context, command: &CreateClaim) -> Decided {
    if let Some(decided) = set_claim_template::refill(context, command) {
        return decided;
    }
    if let Some(decision) = provisional::take_over(context, command, explicit_claim)? {
        return Ok(decision);
    }
    check_name(context, &command.name)?;
    check_policy(&command.name, command.policy)?;
    let vswitch = &context.vswitch(command.vswitch)?.row;
    let id = ClaimId::of(context.revision, 0);
    if let Some(decision) = in_use::decide(context, command, id)? {
        return Ok(decision);
    }
    let mut changes = Vec::with_capacity(1 + command.addresses.len());
    hold_complete_set(context, &mut changes, vswitch, id, &command.addresses)?;
    changes.push(claim_creation(explicit_claim(context, command, id)?));
    let addresses = command.addresses.clone();
    Ok(Decision {
        changes,
        outcome: Outcome::Claim { id, addresses },
    })
}

/// Builds the row of a claim that an administrator creates.
fn explicit_claim(context: &Context, command: &CreateClaim, id: ClaimId) -> Result<Claim, Refusal> {
    let vswitch = &context.vswitch(command.vswitch)?.row;
    Ok(Claim {
        vswitch: vswitch.id,
        addresses: command.addresses.clone(),
        security_groups: security_groups::validate_for_claim(vswitch, &command.security_groups)?,
        is_explicit: vswitch.cloud.is_some() && !legacy::omits_explicit_mark(context.ledger),
        ..new_claim(context, id, &command.name, command.policy)
    })
}

/// Creates a claim on behalf of a waiting ADD. Its release policy applies at once, so that the
/// claim is also deleted if the pod never starts.
pub(super) fn create_for_add(context: &Context, command: &CreateClaim) -> Decided {
    if let Some(decision) = provisional::take_over(context, command, claim_for_add)? {
        return Ok(decision);
    }
    check_name(context, &command.name)?;
    check_policy(&command.name, command.policy)?;
    let vswitch = &context.vswitch(command.vswitch)?.row;
    let id = ClaimId::of(context.revision, 0);
    let addresses = command.addresses.clone();
    let mut changes = Vec::new();
    hold_complete_set(context, &mut changes, vswitch, id, &addresses)?;
    changes.push(claim_creation(claim_for_add(context, command, id)?));
    Ok(Decision {
        changes,
        outcome: Outcome::Claim { id, addresses },
    })
}

/// Builds the row of a claim that is created for a waiting ADD.
fn claim_for_add(context: &Context, command: &CreateClaim, id: ClaimId) -> Result<Claim, Refusal> {
    let mut claim = Claim {
        vswitch: context.vswitch(command.vswitch)?.row.id,
        addresses: command.addresses.clone(),
        first_add_wall_ms: context.wall_ms,
        ..new_claim(context, id, &command.name, command.policy)
    };
    claim.state = ending::held_state(context, &claim, 0);
    let life_cycle = claim.life_cycle_mut();
    life_cycle.had_holder = true;
    life_cycle.bound_at_ms = context.now_ms;
    Ok(claim)
}

/// Checks that there is one address for each IP family of the vSwitch, and adds the changes that
/// give them to the claim.
pub(super) fn hold_complete_set(
    context: &Context,
    changes: &mut Vec<Change>,
    vswitch: &VSwitch,
    claim: ClaimId,
    addresses: &[IpAddr],
) -> Result<(), Refusal> {
    given::check_families_complete(vswitch, addresses)?;
    hold(context, changes, vswitch, claim, addresses)
}

/// Adds the changes that give these addresses to the claim. The addresses must be free, or all be
/// pre-allocated on the same ENI. In the second case, there must be one for each IP family.
pub(super) fn hold(
    context: &Context,
    changes: &mut Vec<Change>,
    vswitch: &VSwitch,
    claim: ClaimId,
    addresses: &[IpAddr],
) -> Result<(), Refusal> {
    let ledger = context.ledger;
    let on =
        warm_on_eni(context, addresses).filter(|_| addresses.len() == vswitch.families().count());
    for address in addresses {
        given::check_in_range(vswitch, *address)?;
        if on.is_none() && !matches!(ledger.phase(*address), Phase::NeverUsed | Phase::Free) {
            return Err(given::in_use_error(ledger, *address)
                .unwrap_or(Refusal::Taken { address: *address }));
        }
        recovering::check_not_recovering(context)?;
        let before = ledger.address_state(*address);
        let after = Some(AddressState::Held {
            claim,
            on: on.clone(),
        });
        changes.push(Change::address(vswitch.id, *address, before, after));
    }
    Ok(())
}

/// Returns the ENI on which all these addresses are pre-allocated. Returns `None` if Berth does not
/// manage that ENI, or if one of the addresses can never leave it.
///
/// A claim can take such addresses while they stay on the ENI. Freeing them first would need a
/// cloud job.
fn warm_on_eni(context: &Context, addresses: &[IpAddr]) -> Option<OnEni> {
    let ledger = context.ledger;
    let state = ledger.address_state(*addresses.first()?);
    let Some(AddressState::Idle {
        node,
        eni: Some(eni),
    }) = state.clone()
    else {
        return None;
    };
    let fits = |at: &IpAddr| {
        ledger.address_state(*at) == state && !is_shared_eni_primary(ledger, node, Some(&eni), *at)
    };
    let is_ours = ledger.eni_named(node, &eni).is_some();
    (is_ours && addresses.iter().all(fits) && !legacy::refuses_claims_for_warm_addresses(ledger))
        .then_some(OnEni { node, eni })
}

/// Builds a new, unused claim without addresses. A TTL does not start until the claim's first pod
/// is gone.
pub(crate) fn new_claim(context: &Context, id: ClaimId, name: &ClaimName, policy: Policy) -> Claim {
    Claim {
        id,
        name: name.clone(),
        vswitch: crate::id::VSwitchId(0),
        addresses: Vec::new(),
        policy,
        description: None,
        security_groups: Vec::new(),
        state: ClaimState::Held {
            since_ms: context.now_ms,
            settled_at_ms: context.now_ms,
            release_at_ms: None,
        },
        generation: Generation(context.revision.0),
        lost: None,
        migration: None,
        last_use: None,
        handover: 0,
        is_explicit: false,
        first_add_wall_ms: 0,
        egress: None,
        next: None,
        life_cycle: (!legacy::omits_life_cycle(context.ledger)).then(Arc::default),
    }
}

/// Returns the record of the network in which `holder` uses the claim. Returns `None` if no record
/// is needed, as for the primary interface on a plain pod network.
pub(super) fn last_use(
    context: &Context,
    name: &ClaimName,
    holder: &Allocation,
) -> Option<Arc<LastUse>> {
    let provenance = holder.provenance();
    let is_needed = provenance == Provenance::Defined || !holder.key.is_of_cluster_network();
    // An imported allocation may not have the real network name.
    let is_known = !holder.is_adopted() && !legacy::omits_last_use(context.ledger);
    (is_needed && is_known && name.pod().is_some()).then(|| {
        Arc::new(LastUse {
            network: holder.key.network.clone(),
            is_legacy: provenance == Provenance::Legacy,
        })
    })
}

/// Returns the change that inserts a new claim.
pub(super) fn claim_creation(claim: Claim) -> Change {
    Change::Claim {
        id: claim.id,
        before: None,
        after: Some(Arc::new(claim)),
    }
}

/// Checks the name of a new claim. The name must be unused, and its pod name must not be empty.
/// Names like "web#2" are refused, because only a claim template creates such claims.
pub(super) fn check_name(context: &Context, name: &ClaimName) -> Result<(), Refusal> {
    match &name.identity {
        ClaimIdentity::Pod(pod) if pod.as_str().is_empty() => {
            let reason = "the pod name of a claim must not be empty";
            return Err(invalid("claim.pod", reason));
        }
        ClaimIdentity::Slot { template, .. } => {
            let reason = format!(
                "{name} is a slot of claim template {template}, and only the template can create slots; change spec.slots of its \
                 IPClaimTemplate object (without one: `berthctl claim template set --slots`)"
            );
            return Err(invalid("claim", reason));
        }
        _ => {}
    }
    match context.ledger.claim_named(name) {
        Some(_) => Err(Refusal::AlreadyExists {
            what: "claim",
            name: name.to_string(),
        }),
        None => Ok(()),
    }
}

/// Checks that the release policy suits this kind of claim. For example, `OnScaleDown` could never
/// trigger for a claim with a key. `Delete` would remove a claim that the next pod is meant to use.
pub(super) fn check_policy(name: &ClaimName, policy: Policy) -> Result<(), Refusal> {
    let reason = match (&name.identity, policy) {
        (ClaimIdentity::Pod(_) | ClaimIdentity::Interface(_), _)
        | (_, Policy::Never | Policy::Ttl { .. }) => return Ok(()),
        (ClaimIdentity::Slot { .. }, Policy::OnScaleDown) => return Ok(()),
        (_, Policy::Delete) if name.has_owner() => return Ok(()),
        (_, Policy::Delete) => {
            "\"delete\" removes a claim when its pod is deleted, but this claim is shared by successive pods; use keep or ttl"
        }
        (_, Policy::OnScaleDown) => {
            "\"scale-down\" works only for StatefulSet pods and claim template slots, not for a key or a virtual machine; use keep or ttl"
        }
    };
    Err(invalid("policy", reason))
}
