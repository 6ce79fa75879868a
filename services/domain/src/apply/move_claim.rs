//! Gives a claim new addresses from another vSwitch, so that its pod can run in that vSwitch's
//! zone. The old addresses are released.

use super::{
    Context, Decided, Decision, create_claim, delete_claim, ending, extend_claim, security_groups,
};
use crate::command::MoveClaim;
use crate::outcome::{Outcome, Refusal};
use crate::row::ClaimState;
use crate::version::V8;

pub(super) fn decide(context: &Context, command: &MoveClaim) -> Decided {
    let claim = extend_claim::find_claim(context, command.claim)?;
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
    let mut changes = Vec::new();
    delete_claim::cool(context, &mut changes, claim);
    let addresses = command.addresses.clone();
    create_claim::hold_complete_set(context, &mut changes, vswitch, claim.id, &addresses)?;
    let mut after = (**claim).clone();
    after.vswitch = vswitch.id;
    after.addresses = addresses.clone();
    // Clear `lost`, because it refers to an address that the claim no longer has.
    after.lost = None;
    after.first_add_wall_ms = 0;
    after.is_explicit = vswitch.cloud.is_some() && context.ledger.version() >= V8;
    changes.push(ending::claim_change(claim, after));
    let id = claim.id;
    Ok(Decision {
        changes,
        outcome: Outcome::Claim { id, addresses },
    })
}

#[cfg(test)]
mod tests;
