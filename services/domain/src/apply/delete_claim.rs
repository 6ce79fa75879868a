//! Ends a claim; its addresses cool. With a live holder only on an audited word.

use super::ending::{self, Ending};
use super::{Context, Decided, Decision, egress, extend_claim, migration, recovering};
use crate::command::DeleteClaim;
use crate::id::{AttachmentKey, NodeId};
use crate::outcome::{Outcome, Refusal};
use crate::row::{AddressState, Change, Claim, ClaimState, Policy};
use crate::version::LIFE_CYCLE;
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
        extend_claim::not_a_slot(claim, "deleted")?;
    }
    if command.policy_fired && context.ledger.version() >= LIFE_CYCLE && !may_fire(context, claim) {
        return Ok(Decision::nothing(Outcome::Done));
    }
    if claim.egress.is_some() {
        return Ok(egress::end(context, claim));
    }
    migration::none_under_way(claim)?;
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
    changes.push(ending::removed(claim));
    Ok(Decision {
        changes,
        outcome: Outcome::Done,
    })
}

/// Another policy, a transfer or a recovery may have overtaken the leader's proposal.
fn may_fire(context: &Context, claim: &Claim) -> bool {
    matches!(claim.policy, Policy::Delete | Policy::OnScaleDown)
        && !claim.is_unused()
        && !context.ledger.is_recovering()
}

/// Ends a claim, but not its holder, which has the addresses until its sandbox ends.
pub(super) fn give_way(context: &Context, changes: &mut Vec<Change>, claim: &Arc<Claim>) {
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
    changes.push(ending::removed(claim));
}

/// The addresses of a claim that ends without a holder.
pub(super) fn cool(context: &Context, changes: &mut Vec<Change>, claim: &Claim) {
    for address in &claim.addresses {
        let before = context.ledger.address_state(*address);
        let after = match &before {
            // The job goes on, and its address is nobody's from now on.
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

/// The holder loses the address. Its ADD, if it comes once more, is one of before.
fn end_holder(context: &Context, changes: &mut Vec<Change>, key: &Arc<AttachmentKey>) {
    let Some(holder) = context.ledger.allocation(key) else {
        return;
    };
    let dynamic = Arc::new(crate::row::Allocation {
        claim: None,
        ..(**holder).clone()
    });
    ending::end(context, changes, &dynamic, Ending::default());
    changes.push(ending::row_removed(holder));
    changes.push(ending::tombstone(
        context,
        key,
        &holder.boot,
        holder.invoked_at_ms,
    ));
}
