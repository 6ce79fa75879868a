//! Repairs one inconsistency that `berthctl check` found. The repair is refused if the
//! inconsistency does not exist, or no longer does.

use super::delete_claim::cool;
use super::ending::{self, Ending};
use super::{Context, Decided, Decision, begin_job, recovering};
use crate::address::contains_address;
use crate::command::Repair;
use crate::id::{AttachmentKey, ClaimId, EniNumber, Generation, NodeId};
use crate::legacy;
use crate::outcome::{Outcome, Refusal};
use crate::repair::{broken_addresses, broken_eni, is_broken_job};
use crate::row::{AddressState, Change, ClaimState, Phase, Policy};
use std::net::IpAddr;

pub(super) fn decide(context: &Context, command: &Repair) -> Decided {
    let changes = match command {
        Repair::EndAllocation { key, generation } => end_allocation(context, key, *generation),
        Repair::FreeAddress { address } => free_address(context, *address),
        Repair::EndClaim { claim, generation } => end_claim(context, *claim, *generation),
        Repair::RebuildAddress { address } => rebuild_address(context, *address),
        Repair::MendEni { eni } => mend_eni(context, *eni),
    }?;
    Ok(Decision {
        changes,
        outcome: Outcome::Done,
    })
}

fn not_broken_error(what: &'static str, name: impl ToString, reason: impl Into<String>) -> Refusal {
    let name = name.to_string();
    let reason = reason.into();
    Refusal::NotBroken { what, name, reason }
}

fn end_allocation(
    context: &Context,
    key: &AttachmentKey,
    generation: Generation,
) -> Result<Vec<Change>, Refusal> {
    let found = context.ledger.allocation(key);
    let Some(row) = found.filter(|row| row.generation == generation) else {
        return Err(not_broken_error(
            "allocation",
            key,
            "the allocation was released or replaced after `berthctl check` reported it",
        ));
    };
    if let Some(node) = context.ledger.node(row.node) {
        let reason = format!("its node {} exists", node.name);
        return Err(not_broken_error("allocation", key, reason));
    }
    let mut changes = Vec::new();
    let ending = Ending {
        node_gone: true,
        ..Ending::default()
    };
    ending::end(context, &mut changes, row, ending);
    changes.push(ending::allocation_removal(row));
    Ok(changes)
}

fn free_address(context: &Context, address: IpAddr) -> Result<Vec<Change>, Refusal> {
    let lists = legacy::address_search(context.ledger);
    let Some(why) = crate::repair::why_orphaned(context.ledger, address, lists) else {
        let reason = "it does not refer to a missing pod, node or claim";
        return Err(not_broken_error("address", address, reason));
    };
    let vswitch = context
        .ledger
        .vswitch_containing(address)
        .ok_or_else(|| not_broken_error("address", address, why))?
        .id;
    let before = context.ledger.address_state(address);
    let after = ending::cooling(context, vswitch, NodeId(0), None);
    Ok(vec![Change::address(vswitch, address, before, Some(after))])
}

fn end_claim(
    context: &Context,
    id: ClaimId,
    generation: Generation,
) -> Result<Vec<Change>, Refusal> {
    let Some(claim) = context.ledger.claim(id) else {
        return Err(not_broken_error("claim", id, "it no longer exists"));
    };
    let name = &claim.name;
    if claim.policy != Policy::Delete {
        return Err(not_broken_error(
            "claim",
            name,
            "the claim's release policy is not \"delete\", so it is meant to outlive its pod",
        ));
    }
    if claim.generation != generation || matches!(claim.state, ClaimState::Bound { .. }) {
        return Err(not_broken_error(
            "claim",
            name,
            "a pod has used the claim since `berthctl check` reported it",
        ));
    }
    let mut changes = Vec::new();
    cool(context, &mut changes, claim);
    changes.push(ending::claim_removal(claim));
    Ok(changes)
}

fn rebuild_address(context: &Context, address: IpAddr) -> Result<Vec<Change>, Refusal> {
    if !broken_addresses(context.ledger).contains(&address) {
        return Err(not_broken_error(
            "address",
            address,
            "it agrees with the other records",
        ));
    }
    Ok(Vec::from_iter(rebuild_address_change(context, address)))
}

/// Returns the change that gives an address to the allocation or claim that lists it. If no row
/// lists the address, it is marked as used outside Berth. It stays that way until an audit finds it
/// unused.
fn rebuild_address_change(context: &Context, address: IpAddr) -> Option<Change> {
    let ledger = context.ledger;
    let allocations = ledger
        .attachments
        .iter()
        .filter_map(|(_, row)| row.allocation());
    let holders =
        allocations.filter(|row| !row.is_standby && contains_address(&row.addresses, address));
    let after = match (
        holders.max_by_key(|row| row.generation),
        ledger.claim_with(address),
    ) {
        (Some(row), _) => AddressState::Bound {
            node: row.node,
            key: row.key.clone(),
            generation: row.generation,
        },
        (None, claim) => {
            let held = claim.map(|row| AddressState::Held {
                claim: row.id,
                on: None,
            });
            recovering::unless_contested(context, address, held.unwrap_or(AddressState::Foreign))
        }
    };
    let vswitch = ledger.vswitch_containing(address)?.id;
    Some(Change::address(
        vswitch,
        address,
        ledger.address_state(address),
        Some(after),
    ))
}

fn mend_eni(context: &Context, number: EniNumber) -> Result<Vec<Change>, Refusal> {
    let ledger = context.ledger;
    let mut changes = Vec::new();
    for job in ledger
        .jobs()
        .filter(|job| job.eni == number && is_broken_job(ledger, job))
    {
        let own = job
            .addresses
            .iter()
            .filter(|at| matches!(ledger.phase(**at), Phase::Reserved | Phase::Releasing));
        changes.extend(own.filter_map(|at| rebuild_address_change(context, *at)));
        changes.push(begin_job::job_removal(job));
    }
    if !changes.is_empty() {
        return Ok(changes);
    }
    let Some(eni) = broken_eni(ledger, number).and(ledger.eni(number)) else {
        return Err(not_broken_error(
            "ENI",
            number,
            "it is gone, is being deleted, or agrees with the other records",
        ));
    };
    match begin_job::delete(context, eni) {
        Err(Refusal::Taken { address }) => Err(Refusal::InUse {
            what: "ENI",
            name: number.to_string(),
            by: format!(
                "its address {address} is in use, or has just been; drain its node, and repeat the repair"
            ),
        }),
        decided => Ok(decided?.changes),
    }
}

#[cfg(test)]
mod tests;
