//! Gives a claim new addresses from another vSwitch, so that its pod can run in that vSwitch's
//! zone. The old addresses are released.
//!
//! The command also completes a claim from before its vSwitch gained an IP family. In that case it
//! lists the claim's own address beside the new one, and nothing is released.

use super::{
    Context, Decided, Decision, create_claim, delete_claim, ending, extend_claim, given, invalid,
    security_groups,
};
use crate::command::MoveClaim;
use crate::legacy;
use crate::outcome::{Outcome, Refusal};
use crate::row::{Claim, ClaimState, Phase, VSwitch};
use crate::version::V13;
use std::net::IpAddr;
use std::sync::Arc;

pub(super) fn decide(context: &Context, command: &MoveClaim) -> Decided {
    let claim = extend_claim::find_claim(context, command.claim)?;
    let own = context.ledger.vswitch(claim.vswitch);
    if let Some(own) = own.filter(|own| is_completion(claim, own, command)) {
        return complete(context, claim, own, &command.addresses);
    }
    extend_claim::check_not_slot(claim, "moved")?;
    if let ClaimState::Bound { key, .. } = &claim.state {
        return Err(Refusal::InUse {
            what: "claim",
            name: claim.name.to_string(),
            by: format!(
                "pod sandbox {key} has the claim's address; stop the pod before you move the claim"
            ),
        });
    }
    let vswitch = &context.vswitch(command.vswitch)?.row;
    security_groups::validate_for_claim(vswitch, &claim.security_groups)?;
    given::check_families_complete(vswitch, &command.addresses)?;
    replace_addresses(context, claim, vswitch, &command.addresses, 0)
}

/// Returns the address that a dual-stack claim keeps, if `addresses` change only its other one.
pub(super) fn kept_address(
    context: &Context,
    claim: &Claim,
    addresses: &[IpAddr],
) -> Option<IpAddr> {
    let may_keep =
        context.ledger.version() >= V13 && claim.lost.is_none() && claim.addresses != addresses;
    let mut own = claim.addresses.iter().copied();
    own.find(|at| may_keep && addresses.contains(at))
}

/// Replaces the addresses of a claim that no sandbox uses, and releases the old ones. This also
/// cancels the claim's next address. `first_add_wall_ms` is stored in [`Claim::first_add_wall_ms`].
pub(super) fn replace_addresses(
    context: &Context,
    claim: &Arc<Claim>,
    vswitch: &VSwitch,
    addresses: &[IpAddr],
    first_add_wall_ms: u64,
) -> Decided {
    let mut changes = Vec::new();
    let kept = kept_address(context, claim, addresses);
    let changing =
        |all: &[IpAddr]| Vec::from_iter(all.iter().copied().filter(|at| Some(*at) != kept));
    let leaving = Claim {
        addresses: changing(&claim.addresses),
        ..(**claim).clone()
    };
    delete_claim::cool(context, &mut changes, &leaving);
    create_claim::hold(
        context,
        &mut changes,
        vswitch,
        claim.id,
        &changing(addresses),
    )?;
    let is_in_cloud = vswitch.cloud.is_some() && !legacy::omits_explicit_mark(context.ledger);
    let after = Claim {
        vswitch: vswitch.id,
        addresses: addresses.to_vec(),
        // Clear `lost`, because it refers to an address that the claim no longer has.
        lost: None,
        next: None,
        first_add_wall_ms,
        is_explicit: is_in_cloud && first_add_wall_ms == 0,
        ..(**claim).clone()
    };
    changes.push(ending::claim_change(claim, after));
    let outcome = Outcome::Claim {
        id: claim.id,
        addresses: addresses.to_vec(),
    };
    Ok(Decision { changes, outcome })
}

/// Returns true if the command adds a second address to the claim instead of moving the claim.
/// `own` is the claim's vSwitch. It must have gained an IP family in which the claim has no
/// address. The command must also keep the claim's vSwitch and existing address.
fn is_completion(claim: &Claim, own: &VSwitch, command: &MoveClaim) -> bool {
    command.vswitch == own.id
        && own.is_missing_added_family(&claim.addresses)
        && command.addresses.contains(&claim.addresses[0])
}

/// Gives the claim an address of the IP family that it lacks. This is allowed only while no pod
/// uses the claim, because a claim and its pod must always have the same addresses.
fn complete(
    context: &Context,
    claim: &Arc<Claim>,
    vswitch: &VSwitch,
    addresses: &[IpAddr],
) -> Decided {
    given::check_families_complete(vswitch, addresses)?;
    let (kept, added): (Vec<IpAddr>, Vec<IpAddr>) = addresses
        .iter()
        .partition(|at| claim.addresses.contains(at));
    if kept
        .iter()
        .any(|at| context.ledger.phase(*at) != Phase::Held)
    {
        return Err(Refusal::InUse {
            what: "claim",
            name: claim.name.to_string(),
            by: "a pod has its address, and a running pod cannot gain an IP family; re-create the pod".into(),
        });
    }
    let template = claim.name.template();
    let template = template.and_then(|name| context.ledger.claim_template(&name));
    if let Some(template) = template.filter(|template| !template.permits(addresses)) {
        let name = &template.name;
        let reason = format!("are not in the list of claim template {name}; choose from that list");
        return Err(invalid("addresses", reason));
    }
    let mut changes = Vec::new();
    create_claim::hold(context, &mut changes, vswitch, claim.id, &added)?;
    let after = Claim {
        addresses: addresses.to_vec(),
        ..(**claim).clone()
    };
    changes.push(ending::claim_change(claim, after));
    let outcome = Outcome::Claim {
        id: claim.id,
        addresses: addresses.to_vec(),
    };
    Ok(Decision { changes, outcome })
}

#[cfg(test)]
mod tests;
