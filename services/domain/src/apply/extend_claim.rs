//! Changes a claim's release policy, or extends its TTL.

use super::{Context, Decided, Decision, create_claim, ending, invalid};
use crate::command::ExtendClaim;
use crate::id::ClaimId;
use crate::outcome::{Outcome, Refusal};
use crate::row::{Claim, ClaimState, Policy};
use crate::version::V13;
use std::sync::Arc;

pub(super) fn decide(context: &Context, command: &ExtendClaim) -> Decided {
    let claim = find_claim(context, command.claim)?;
    let mut after = (**claim).clone();
    if let Some(policy) = command.policy {
        check_not_slot(claim, "given another policy")?;
        create_claim::check_policy(&claim.name, policy)?;
        ending::set_policy(context, &mut after, policy);
        after.first_add_wall_ms = 0;
        if after.is_ending() {
            after.life_cycle_mut().is_ending = false;
        }
    }
    if let Some(for_ms) = command.for_ms {
        extend_ttl(context, &mut after, for_ms)?;
    }
    let changes = if after == **claim {
        Vec::new()
    } else {
        vec![ending::claim_change(claim, after)]
    };
    Ok(Decision {
        changes,
        outcome: Outcome::Done,
    })
}

/// Extends a claim's TTL so that it lasts at least `for_ms` from now. A claim that no pod has used
/// yet has no expiry time, and stays that way.
fn extend_ttl(context: &Context, claim: &mut Claim, for_ms: u64) -> Result<(), Refusal> {
    if !matches!(claim.policy, Policy::Ttl { .. }) {
        let reason =
            "only a claim with a TTL can be extended, and this one has another release policy";
        return Err(invalid("for_ms", reason));
    }
    // If a claim has had a pod but has no expiry time, its TTL was stopped because a pod or a pod
    // template names the claim. The extension then sets an expiry time.
    let is_stopped = context.ledger.version() >= V13 && claim.had_a_holder();
    match &mut claim.state {
        ClaimState::Bound { .. } => {
            let reason = "cannot extend a claim that a pod is using: its TTL starts only when the pod is gone";
            Err(invalid("for_ms", reason))
        }
        ClaimState::Held { release_at_ms, .. } => {
            let until_ms = context.now_ms.saturating_add(for_ms);
            *release_at_ms = release_at_ms
                .map(|at_ms| at_ms.max(until_ms))
                .or(is_stopped.then_some(until_ms));
            Ok(())
        }
    }
}

pub(super) fn find_claim<'a>(
    context: &Context<'a>,
    id: ClaimId,
) -> Result<&'a Arc<Claim>, Refusal> {
    let missing = || Refusal::NotFound {
        what: "claim",
        name: id.to_string(),
    };
    context.ledger.claim(id).ok_or_else(missing)
}

/// Returns an error if the claim is a slot of a claim template. Slots can be changed only through
/// their template.
pub(super) fn check_not_slot(claim: &Claim, what: &str) -> Result<(), Refusal> {
    match claim.name.template() {
        None => Ok(()),
        Some(template) => Err(invalid(
            "claim",
            format!(
                "{} is a slot of claim template {template}, and cannot be {what} on its own; change the template instead (its \
                 IPClaimTemplate object, or `berthctl claim template set`)",
                claim.name
            ),
        )),
    }
}

#[cfg(test)]
mod tests;
