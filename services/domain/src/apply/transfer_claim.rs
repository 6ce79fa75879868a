//! Transfers a claim and its addresses to another owner by renaming it. If a pod still uses the
//! claim, an administrator must confirm that the pod is gone.

use super::ending::{self, Ending};
use super::{Context, Decided, Decision, create_claim, extend_claim, migration};
use crate::command::TransferClaim;
use crate::id::{AttachmentKey, ClaimIdentity};
use crate::legacy;
use crate::outcome::{Outcome, Refusal};
use crate::row::{Change, Claim, ClaimState, LifeCycle};
use std::sync::Arc;

pub(super) fn decide(context: &Context, command: &TransferClaim) -> Decided {
    let claim = extend_claim::find_claim(context, command.claim)?;
    extend_claim::check_not_slot(claim, "transferred")?;
    migration::check_not_migrating(claim)?;
    create_claim::check_name(context, &command.to)?;
    create_claim::check_policy(&command.to, claim.policy)?;
    let mut changes = match &claim.state {
        ClaimState::Held { .. } => vec![ending::claim_change(claim, (**claim).clone())],
        ClaimState::Bound { key, .. } if command.override_holder => end_holder(context, key),
        ClaimState::Bound { key, .. } => return Err(in_use_error(claim, key)),
    };
    let keeps_its_owner = matches!(claim.name.identity, ClaimIdentity::Vm(_))
        && matches!(command.to.identity, ClaimIdentity::IpamClaim(_));
    for change in &mut changes {
        if let Change::Claim {
            after: Some(after), ..
        } = change
        {
            let after = Arc::make_mut(after);
            after.name = command.to.clone();
            after.last_use = None;
            after.first_add_wall_ms = 0;
            // Reset the claim's TTL and life cycle, so that it waits for its new owner, whose pod
            // may not exist yet.
            if !keeps_its_owner
                && !legacy::omits_life_cycle(context.ledger)
                && let ClaimState::Held { release_at_ms, .. } = &mut after.state
            {
                *release_at_ms = None;
                after.life_cycle = Some(Arc::new(LifeCycle {
                    had_former_owner: claim.was_ever_used(),
                    ..LifeCycle::default()
                }));
            }
        }
    }
    Ok(Decision {
        changes,
        outcome: Outcome::Done,
    })
}

fn in_use_error(claim: &Claim, key: &AttachmentKey) -> Refusal {
    Refusal::InUse {
        what: "claim",
        name: claim.name.to_string(),
        by: format!(
            "pod sandbox {key} has its address; delete the pod first, or, if you are sure that it is gone, transfer the claim with \
             --override-holder"
        ),
    }
}

/// Releases the allocation that uses the claim, and keeps the addresses for the claim. It also
/// records the sandbox as deleted, so that a repeat of its ADD is refused.
fn end_holder(context: &Context, key: &Arc<AttachmentKey>) -> Vec<Change> {
    let mut changes = Vec::new();
    if let Some(holder) = context.ledger.allocation(key) {
        ending::end(context, &mut changes, holder, Ending::default());
        changes.push(ending::allocation_removal(holder));
        let boot = &holder.boot;
        let invoked_at_ms = holder.invoked_at_ms;
        changes.push(ending::tombstone(context, key, boot, invoked_at_ms));
    }
    changes
}

#[cfg(test)]
mod tests;
