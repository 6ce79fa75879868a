//! Changes the address of a claim that a pod may be using, in two steps. The first step records
//! the next address, which earmarks it. The second step moves the claim, just before a new pod
//! starts. A running pod therefore never loses its address.

use super::{
    Context, Decided, Decision, ending, extend_claim, given, invalid, is_shared_eni_primary,
    move_claim, recovering, security_groups,
};
use crate::command::{SetNextAddress, TakeNextAddress};
use crate::outcome::{Outcome, Refusal};
use crate::row::{AddressState, Claim, ClaimState, NextAddress};
use std::net::IpAddr;
use std::sync::Arc;

pub(super) fn set(context: &Context, command: &SetNextAddress) -> Decided {
    let claim = extend_claim::find_claim(context, command.claim)?;
    if claim.next.as_deref() == command.next.as_ref() {
        return Ok(Decision::nothing(Outcome::Done));
    }
    if let Some(next) = &command.next {
        check(context, claim, next)?;
    }
    let after = Claim {
        next: command.next.clone().map(Arc::new),
        ..(**claim).clone()
    };
    Ok(Decision {
        changes: vec![ending::claim_change(claim, after)],
        outcome: Outcome::Done,
    })
}

fn check(context: &Context, claim: &Claim, next: &NextAddress) -> Result<(), Refusal> {
    extend_claim::check_not_slot(claim, "moved")?;
    let name = &claim.name;
    if name.is_egress() {
        let reason = format!(
            "{name} is an egress claim, which keeps its address until it is deleted; create another claim instead"
        );
        return Err(invalid("claim", reason));
    }
    // The leader may have decided this before an administrator or an object changed the claim.
    let is_overruled = claim.next.iter().any(|pending| !pending.is_annotated());
    if next.is_annotated() && (is_overruled || !claim.follows_annotations()) {
        let reason =
            format!("{name} does not follow annotations; move it with `berthctl claim move`");
        return Err(invalid("claim", reason));
    }
    let vswitch = &context.vswitch(next.vswitch)?.row;
    vswitch.check_namespace(&name.namespace)?;
    security_groups::validate_for_claim(vswitch, &claim.security_groups)?;
    given::check_families_complete(vswitch, &next.addresses)?;
    recovering::check_not_recovering(context)?;
    let kept = move_claim::kept_address(context, claim, &next.addresses);
    for &address in next.addresses.iter().filter(|at| Some(**at) != kept) {
        given::check_in_range(vswitch, address)?;
        let is_awaited_by_another = context
            .ledger
            .earmark(address)
            .and_then(|row| row.awaited_by.as_ref())
            .is_some_and(|awaited_by| awaited_by != name);
        if is_awaited_by_another || !will_become_free(context, address) {
            let refusal = given::in_use_error(context.ledger, address);
            return Err(refusal.unwrap_or(Refusal::Taken { address }));
        }
    }
    Ok(())
}

/// Returns true if the address is free, or becomes free by itself once its pod has ended.
fn will_become_free(context: &Context, address: IpAddr) -> bool {
    let ledger = context.ledger;
    let is_dynamic = ledger.claim_with(address).is_none();
    match ledger.address_state(address) {
        None | Some(AddressState::Free { .. }) => true,
        Some(AddressState::Cooling { .. } | AddressState::Releasing { .. }) => is_dynamic,
        Some(AddressState::Bound { key, node, .. }) => {
            let eni = ledger.allocation(&key).and_then(|row| row.eni.as_ref());
            is_dynamic && !is_shared_eni_primary(ledger, node, eni, address)
        }
        // The leader removes an earmarked address from its ENI. It takes back other pre-allocated
        // addresses before it proposes this command.
        Some(AddressState::Idle { node, eni }) => {
            eni.is_some() && !is_shared_eni_primary(ledger, node, eni.as_ref(), address)
        }
        Some(_) => false,
    }
}

pub(super) fn take(context: &Context, command: &TakeNextAddress) -> Decided {
    let claim = extend_claim::find_claim(context, command.claim)?;
    let is_new_pod = matches!(claim.state, ClaimState::Held { .. })
        && !claim.was_last_used_by(command.pod.as_str());
    let Some(next) = claim.next.as_ref().filter(|_| is_new_pod) else {
        return Ok(Decision::nothing(Outcome::Done));
    };
    // The new pod waits for a cooling address, because that is free soon. An address that
    // another pod, claim or host has may never become free, so the pod may keep the claim's
    // present address instead.
    let is_occupied =
        |at: &IpAddr| context.ledger.phase(*at).is_occupied() && !claim.addresses.contains(at);
    let may_stay = !command.is_required && !command.pod.as_str().is_empty();
    if may_stay && next.addresses.iter().any(is_occupied) {
        let mut after = (**claim).clone();
        after.life_cycle_mut().last_uid = Some(command.pod.clone());
        return Ok(Decision {
            changes: vec![ending::claim_change(claim, after)],
            outcome: Outcome::Done,
        });
    }
    let vswitch = &context.vswitch(next.vswitch)?.row;
    let first_add_wall_ms = if next.is_annotated() {
        claim.first_add_wall_ms
    } else {
        0
    };
    move_claim::replace_addresses(context, claim, vswitch, &next.addresses, first_add_wall_ms)
}

#[cfg(test)]
mod tests;
