//! Starts cloud jobs that move a claim's dedicated ENI to another node, or detach it. The addresses
//! stay on the ENI throughout, so nothing else in the cloud can take them.

use super::{create_eni, keep_eni, new_job, start_job, take_over};
use crate::apply::{Context, Decided, invalid, recovering};
use crate::id::{EniNumber, Generation, NodeId};
use crate::ledger::nodes;
use crate::legacy;
use crate::outcome::Refusal;
use crate::row::{
    AddressState, Change, Claim, Eni, EniKind, EniState, Job, NO_NODE, Node, Origin, Step, Work,
};
use std::sync::Arc;

/// Starts a job that moves the ENI to `node`. If a pod still uses the ENI, that pod's allocation is
/// released. In that case, `holder` must be the allocation's generation.
pub(super) fn move_to_node(
    context: &Context,
    node: &nodes::Entry,
    number: EniNumber,
    holder: Option<Generation>,
) -> Decided {
    let (eni, claim) = dedicated_eni_and_claim(context, number)?;
    check_target(context, node, eni)?;
    let (after, job) = plan_move(context, eni, node.row.id);
    let coming = AddressState::Reserved {
        node: node.row.id,
        job: job.id,
    };
    let mut changes = match holder {
        None => take_held_addresses(context, claim, &coming)?,
        Some(generation) => {
            let holder = take_over::holder(context, claim, generation)?;
            take_over::end_holder(context, claim, holder, &coming)
        }
    };
    changes.push(eni_change(eni, after));
    Ok(start_job(job, changes))
}

/// Starts a job that detaches the ENI from `node` without deleting it.
///
/// `node` may be [`NO_NODE`]. That is for an ENI that should be detached already, but that a
/// delayed API call may have attached to some instance.
pub(super) fn detach_and_keep(context: &Context, node: NodeId, number: EniNumber) -> Decided {
    let ledger = context.ledger;
    if let Some(eni) = ledger
        .eni(number)
        .filter(|eni| eni.node == node && !legacy::keeps_only_dedicated_enis(ledger))
    {
        recovering::check_no_unlisted_pod(context, eni)?;
        if ledger
            .claim_with(eni.primary)
            .is_none_or(|claim| claim.addresses != ledger.addresses_on(eni))
        {
            return keep_eni::decide(context, eni);
        }
    }
    let (eni, claim) = dedicated_eni_and_claim(context, number)?;
    if eni.node != node {
        return Err(Refusal::NotFound {
            what: "ENI",
            name: number.to_string(),
        });
    }
    let (after, job) = plan_move(context, eni, NO_NODE);
    let leaving = AddressState::Releasing {
        node: None,
        job: job.id,
    };
    let mut changes = take_held_addresses(context, claim, &leaving)?;
    changes.push(eni_change(eni, after));
    Ok(start_job(job, changes))
}

/// Returns the ENI and the claim that owns all of its addresses. Returns an error if the ENI is
/// shared, or a job is working on it.
fn dedicated_eni_and_claim<'a>(
    context: &Context<'a>,
    number: EniNumber,
) -> Result<(&'a Arc<Eni>, &'a Arc<Claim>), Refusal> {
    recovering::check_not_recovering(context)?;
    let eni = super::eni_without_job(context, number)?;
    let claim = context.ledger.claim_with(eni.primary);
    let claim = claim.filter(|claim| context.ledger.addresses_on(eni) == claim.addresses);
    let shared = || {
        invalid(
            "eni",
            "an ENI can move to another node only if all of its addresses belong to a single claim; Berth retries by itself, but please \
             report this if it persists",
        )
    };
    Ok((eni, claim.ok_or_else(shared)?))
}

fn check_target(context: &Context, node: &nodes::Entry, eni: &Eni) -> Result<(), Refusal> {
    let row = &node.row;
    let vswitch = &context.vswitch(eni.vswitch)?.row;
    create_eni::check_zone(node, vswitch)?;
    let is_member = eni.kind == EniKind::Member;
    if eni.node == row.id || !is_member && row.addresses_per_eni != 1 {
        let reason = if eni.node == row.id {
            format!("the ENI is already on node {}", row.name)
        } else {
            format!(
                "an exclusive ENI cannot move to node {}, which uses shared ENIs; Berth retries by itself, but please report this if it \
                 persists",
                row.name
            )
        };
        return Err(invalid("eni", reason));
    }
    let late = eni.late_detach.as_ref();
    if late.is_some_and(|late| late.may_detach_from(&row.identity, context.now_ms)) {
        return Err(Refusal::InUse {
            what: "ENI",
            name: eni.number.to_string(),
            by: format!(
                "a delayed cloud API call may still detach the ENI from node {}, so it cannot be attached there yet; Berth retries by \
                 itself",
                row.name
            ),
        });
    }
    if is_member {
        create_eni::check_trunk(context, row)?
    } else {
        create_eni::check_slot(context, row)?
    }
    super::check_total(context, node, &context.ledger.addresses_on(eni))
}

/// Returns the ENI's row for the duration of the move, and the job that moves it.
fn plan_move(context: &Context, eni: &Eni, to: NodeId) -> (Eni, Job) {
    let after = Eni {
        node: to,
        state: EniState::Available,
        vlan: None,
        ..eni.clone()
    };
    let addresses = context.ledger.addresses_on(eni);
    let mut job = new_job(context, &after, Work::MoveEni, addresses);
    match eni.state {
        EniState::Kept if to != NO_NODE => job.step = Step::Attach,
        _ => job.from = context.ledger.node(eni.node).map(|node| origin(node)),
    }
    (after, job)
}

/// Returns the node's ID and instance, to record where a moving ENI is detached from.
pub(in crate::apply) fn origin(node: &Node) -> Origin {
    Origin {
        node: node.id,
        instance: node.identity.clone(),
    }
}

/// Returns the changes that give the claim's addresses the state `after`. Returns an error if a pod
/// or another job has one of them.
fn take_held_addresses(
    context: &Context,
    claim: &Claim,
    after: &AddressState,
) -> Result<Vec<Change>, Refusal> {
    let taken = |at: &std::net::IpAddr| match context.ledger.address_state(*at) {
        before @ Some(AddressState::Held { .. }) => Ok(Change::address(
            claim.vswitch,
            *at,
            before,
            Some(after.clone()),
        )),
        _ => Err(Refusal::Taken { address: *at }),
    };
    claim.addresses.iter().map(taken).collect()
}

fn eni_change(eni: &Arc<Eni>, after: Eni) -> Change {
    Change::Eni {
        number: eni.number,
        before: Some(eni.clone()),
        after: Some(Arc::new(after)),
    }
}

#[cfg(test)]
mod tests;
