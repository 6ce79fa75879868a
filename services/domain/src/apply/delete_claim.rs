//! Deletes a claim, and starts the cooling period of its addresses. If a pod still uses the claim,
//! an administrator must confirm that the pod is gone.

use super::ending::{self, Ending};
use super::{Context, Decided, Decision, egress, extend_claim, migration, recovering};
use crate::command::DeleteClaim;
use crate::id::{AttachmentKey, NodeId};
use crate::legacy;
use crate::outcome::{Outcome, Refusal};
use crate::row::{AddressState, Change, Claim, ClaimState, Policy};
use std::sync::Arc;

pub(super) fn decide(context: &Context, command: &DeleteClaim) -> Decided {
    let Some(claim) = context.ledger.claim(command.claim) else {
        let name = command.claim.to_string();
        return Err(Refusal::NotFound {
            what: "claim",
            name,
        });
    };
    if !command.policy_fired {
        extend_claim::check_not_slot(claim, "deleted")?;
    }
    if command.policy_fired
        && !policy_allows_deletion(context, claim)
        && !legacy::trusts_fired_policy(context.ledger)
    {
        return Ok(Decision::nothing(Outcome::Done));
    }
    if claim.egress.is_some() {
        return Ok(egress::end(context, claim));
    }
    migration::check_not_migrating(claim)?;
    let mut changes = Vec::new();
    match &claim.state {
        ClaimState::Held { .. } => cool(context, &mut changes, claim),
        ClaimState::Bound { key, .. } if command.override_holder && !command.policy_fired => {
            end_holder(context, &mut changes, key);
        }
        ClaimState::Bound { key, .. } => {
            let name = claim.name.to_string();
            let by = format!(
                "pod sandbox {key} has its address; delete the pod first, or, if you are sure that it is gone, run `berthctl claim delete \
                 {name} --override-holder`"
            );
            return Err(Refusal::InUse {
                what: "claim",
                name,
                by,
            });
        }
    }
    changes.push(ending::claim_removal(claim));
    Ok(Decision {
        changes,
        outcome: Outcome::Done,
    })
}

/// Returns true if the release policy still allows deleting the claim. A policy change, a transfer
/// or a recovery may have happened since the leader proposed the deletion.
fn policy_allows_deletion(context: &Context, claim: &Claim) -> bool {
    matches!(claim.policy, Policy::Delete | Policy::OnScaleDown)
        && !claim.is_unused()
        && !context.ledger.is_recovering()
}

/// Deletes a claim without releasing its pod's allocation. A running pod keeps the addresses as
/// dynamic ones until its sandbox ends.
pub(super) fn delete_keeping_holder(
    context: &Context,
    changes: &mut Vec<Change>,
    claim: &Arc<Claim>,
) {
    match &claim.state {
        ClaimState::Held { .. } => cool(context, changes, claim),
        ClaimState::Bound { key, .. } => {
            let before = context.ledger.allocation(key).cloned();
            let mut after = before.clone();
            if let Some(holder) = &mut after {
                Arc::make_mut(holder).claim = None;
            }
            let key = key.clone();
            changes.push(Change::Allocation { key, before, after });
        }
    }
    changes.push(ending::claim_removal(claim));
}

/// Adds the changes that release the addresses of a claim that no pod uses. They start their
/// cooling period before they can be reused.
pub(super) fn cool(context: &Context, changes: &mut Vec<Change>, claim: &Claim) {
    for address in &claim.addresses {
        let before = context.ledger.address_state(*address);
        let after = match &before {
            // A cloud job is moving the address. Leave it to that job, which treats it as dynamic
            // from now on.
            Some(AddressState::Reserved { .. } | AddressState::Releasing { .. }) => continue,
            Some(AddressState::Held { on: Some(on), .. }) => {
                ending::cooling(context, claim.vswitch, on.node, Some(&on.eni))
            }
            _ => ending::cooling(context, claim.vswitch, NodeId(0), None),
        };
        let after = recovering::unless_contested(context, *address, after);
        changes.push(Change::address(
            claim.vswitch,
            *address,
            before,
            Some(after),
        ));
    }
}

/// Releases the allocation that uses the claim, as if its addresses were dynamic. It also records
/// the sandbox as deleted, so that a repeat of its ADD is refused.
fn end_holder(context: &Context, changes: &mut Vec<Change>, key: &Arc<AttachmentKey>) {
    let Some(holder) = context.ledger.allocation(key) else {
        return;
    };
    let dynamic = Arc::new(crate::row::Allocation {
        claim: None,
        ..(**holder).clone()
    });
    ending::end(context, changes, &dynamic, Ending::default());
    changes.push(ending::allocation_removal(holder));
    changes.push(ending::tombstone(
        context,
        key,
        &holder.boot,
        holder.invoked_at_ms,
    ));
}
