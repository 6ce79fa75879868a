//! Starts a cloud job that takes a static address away from a deleted pod whose node does not
//! respond. Once the cloud has removed the address from the ENI, that pod cannot use it, even if it
//! still runs.

use super::{attached_eni, mark_leaving, new_job, start_job};
use crate::apply::{Context, Decided, ending, invalid, recovering};
use crate::id::{ClaimId, Generation};
use crate::ledger::nodes;
use crate::outcome::Refusal;
use crate::row::{AddressState, Allocation, Change, Claim, ClaimState, Work};
use std::sync::Arc;

pub(super) fn decide(
    context: &Context,
    node: &nodes::Entry,
    id: ClaimId,
    generation: Generation,
) -> Decided {
    recovering::check_not_recovering(context)?;
    let missing = || Refusal::NotFound {
        what: "claim",
        name: id.to_string(),
    };
    let claim = context.ledger.claim(id).ok_or_else(missing)?;
    let holder = holder(context, claim, generation)?;
    let eni = holder.eni.as_ref();
    let eni = eni.and_then(|eni| context.ledger.eni_named(node.row.id, eni));
    let Some(eni) = eni.filter(|_| holder.node == node.row.id) else {
        return Err(invalid(
            "claim",
            "cannot take the static address from the pod that holds the claim: that pod is not on the given node, or uses no ENI that \
                Berth manages; Berth retries by itself, but please report this if it persists",
        ));
    };
    let eni = attached_eni(context, node.row.id, eni.number)?;
    let is_own = holder.addresses.contains(&eni.primary);
    let work = if is_own {
        Work::DeleteEni
    } else {
        Work::Unassign
    };
    let job = new_job(context, eni, work, holder.addresses.clone());
    let after = AddressState::Releasing {
        node: Some(eni.node),
        job: job.id,
    };
    let mut changes = end_holder(context, claim, holder, &after);
    changes.extend(is_own.then(|| mark_leaving(eni)));
    Ok(start_job(job, changes))
}

/// Returns the allocation that uses the claim, or an error unless it has the expected generation.
pub(super) fn holder<'a>(
    context: &Context<'a>,
    claim: &Claim,
    generation: Generation,
) -> Result<&'a Arc<Allocation>, Refusal> {
    let key = match &claim.state {
        ClaimState::Bound {
            key,
            generation: now,
            ..
        } if *now == generation => key,
        _ => {
            return Err(Refusal::Taken {
                address: claim.addresses[0],
            });
        }
    };
    let missing = || {
        invalid(
            "claim",
            "cannot take the static address from the pod that holds the claim: the ledger has no allocation for that pod; the ledger is \
             inconsistent, so run `berthctl check` and report this as a bug",
        )
    };
    context.ledger.allocation(key).ok_or_else(missing)
}

/// Returns the changes that release the claim's current allocation, and give its addresses the
/// state `after`.
///
/// The changes also record the sandbox as deleted (a tombstone), so that a delayed ADD for it is
/// refused. A delayed DEL has no effect.
pub(super) fn end_holder(
    context: &Context,
    claim: &Arc<Claim>,
    holder: &Arc<Allocation>,
    after: &AddressState,
) -> Vec<Change> {
    let mut changes: Vec<Change> = { &holder.addresses }
        .iter()
        .map(|at| {
            let before = context.ledger.address_state(*at);
            Change::address(claim.vswitch, *at, before, Some(after.clone()))
        })
        .collect();
    changes.push(ending::allocation_removal(holder));
    changes.push(ending::vacate_claim(
        context,
        claim,
        ending::held_state(context, claim, 0),
    ));
    changes.push(ending::tombstone(
        context,
        &holder.key,
        &holder.boot,
        holder.invoked_at_ms,
    ));
    changes
}

#[cfg(test)]
mod tests;
