//! Updates the ledger to match one of this cluster's ENIs as the cloud shows it. The ledger may
//! lack the ENI, have it on the wrong node, or lack some of its addresses.
//!
//! The nodes' reports have already determined which pod uses each address. This command only
//! records which ENI an address is on, and never takes it from a pod.

use super::{Context, Decided, Decision, adopt_eni, ending, given, invalid, recovering};
use crate::address::Family;
use crate::command::AdoptEni;
use crate::legacy;
use crate::outcome::{Outcome, Refusal};
use crate::planted::{self, Planted};
use crate::row::{AddressState, Allocation, Change, Claim, Eni, Job, NO_NODE, OnEni, Step};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

pub(super) fn decide(context: &Context, command: &AdoptEni) -> Decided {
    if planted::has(Planted::EnisDisowned) {
        return Ok(Decision::nothing(Outcome::Done));
    }
    given::check_distinct(&command.addresses)?;
    let ledger = context.ledger;
    let before = ledger
        .enis()
        .find(|row| row.id.as_ref() == Some(&command.id));
    let row = row(context, command, before)?;
    recovering::check_node_reported(context, row.node)?;
    let is_on_same_node = before.is_some_and(|before| before.node == row.node);
    let mut on_it =
        BTreeSet::from_iter(before.into_iter().flat_map(|row| ledger.addresses_on(row)));
    if !is_on_same_node && let Some(left) = on_it.iter().find(|at| !command.addresses.contains(at))
    {
        return Err(in_use_error(
            command,
            format!("the ledger still has {left} on it, on another node"),
        ));
    }
    let mut changes = Vec::new();
    for &address in &command.addresses {
        if is_on_same_node && on_it.contains(&address) {
            continue;
        }
        match place_on_eni(context, command, &row, address) {
            Ok(change) => changes.extend(change),
            Err(_) if is_on_same_node => continue,
            // Refuse the whole command. If the ENI were recorded without this address, Berth might
            // delete the ENI while the address is in use.
            Err(refusal) => return Err(refusal),
        }
        on_it.insert(address);
    }
    check_room(context, command, &row, &on_it)?;
    changes.extend(remove_from_jobs(context, &changes));
    changes.extend(clear_lost_marks(context, &changes));
    if before.is_none_or(|before| **before != row) {
        let change = Change::Eni {
            number: row.number,
            before: before.cloned(),
            after: Some(Arc::new(row)),
        };
        changes.insert(0, change);
    }
    let outcome = Outcome::Done;
    Ok(Decision { changes, outcome })
}

fn in_use_error(command: &AdoptEni, by: String) -> Refusal {
    Refusal::InUse {
        what: "ENI",
        name: command.id.to_string(),
        by,
    }
}

/// Builds the ENI's row from what the cloud shows. An ENI that is already in the ledger keeps its
/// number, kind, vSwitch and security groups.
fn row(context: &Context, command: &AdoptEni, before: Option<&Arc<Eni>>) -> Result<Eni, Refusal> {
    let vswitch = &context.vswitch(command.vswitch)?.row;
    let Some(before) = before else {
        return adopt_eni::new_row(context, command, vswitch);
    };
    let is_on_same_node =
        context.ledger.node(before.node).map(|node| &node.name) == command.node.as_ref();
    let only_waits = |job: &Job| {
        is_on_same_node
            && job.is_cancelled_by_eni_deletion()
            && !legacy::waits_for_jobs_in_doubt(context.ledger)
    };
    if let Some(job) = context
        .ledger
        .jobs_of(before.node)
        .find(|job| job.eni == before.number && !only_waits(job))
    {
        return Err(in_use_error(
            command,
            format!("cloud job {} is working on it; try again later", job.id),
        ));
    }
    let mut row = Eni {
        vlan: command.vlan,
        ..(**before).clone()
    };
    if !is_on_same_node {
        recovering::check_node_reported(context, row.node)?;
        let moved = adopt_eni::new_row(context, command, vswitch)?;
        row.node = moved.node;
        row.state = moved.state;
    }
    Ok(row)
}

/// Returns the change that records `address` as being on this ENI, or `None` if the ledger already
/// has it there.
fn place_on_eni(
    context: &Context,
    command: &AdoptEni,
    row: &Eni,
    address: IpAddr,
) -> Result<Option<Change>, Refusal> {
    let ledger = context.ledger;
    let is_here = |holder: &Arc<Allocation>| holder.node == row.node && holder.eni == row.id;
    if ledger.holder(address).is_some_and(is_here) && !ledger.is_contested(address) {
        return Ok(None);
    }
    given::check_in_range(&context.vswitch(row.vswitch)?.row, address)?;
    let before = ledger.address_state(address);
    let held = |claim| AddressState::Held {
        claim,
        on: Some(OnEni {
            node: row.node,
            eni: command.id.clone(),
        }),
    };
    let after = match &before {
        Some(AddressState::Held { claim, .. }) => held(*claim),
        // A job is trying to add the claim's addresses to some ENI. The cloud will refuse that,
        // because the recovered ENI already has them. So record them on the recovered ENI instead.
        Some(AddressState::Reserved { job, .. })
            if let Some(claim) = ledger.claim_with(address)
                && claim
                    .addresses
                    .iter()
                    .all(|at| command.addresses.contains(at))
                && ledger
                    .job(*job)
                    .is_some_and(|job| job.step == Step::AssignIpv4)
                && !legacy::keeps_hopeless_assigns(ledger) =>
        {
            held(claim.id)
        }
        // No pod can have used an address on a detached ENI, so it needs no cooling period.
        None | Some(AddressState::Free { .. } | AddressState::Foreign) if row.node == NO_NODE => {
            AddressState::Idle {
                node: NO_NODE,
                eni: row.id.clone(),
            }
        }
        // The address is lent to the node's agent, and is already recorded on this ENI.
        Some(AddressState::Lent { node, eni, .. }) if *node == row.node && *eni == row.id => {
            return Ok(None);
        }
        // Start a cooling period, because a pod that the ledger never recorded may have just
        // released the address.
        None
        | Some(
            AddressState::Free { .. }
            | AddressState::Foreign
            | AddressState::Idle { .. }
            | AddressState::Cooling { .. },
        ) => ending::cooling(context, row.vswitch, row.node, row.id.as_ref()),
        Some(_) => {
            return Err(ledger
                .in_use_error(address)
                .unwrap_or(Refusal::Taken { address }));
        }
    };
    Ok((before.as_ref() != Some(&after))
        .then(|| Change::address(row.vswitch, address, before, Some(after))))
}

/// Checks that the ENI fits its node. The node must be in a pool, the VLAN ID must be unused, and
/// the number of addresses must be within the limit. Outdated addresses and ENIs in the ledger
/// count too, until the audit has removed them.
fn check_room(
    context: &Context,
    command: &AdoptEni,
    row: &Eni,
    on_it: &BTreeSet<IpAddr>,
) -> Result<(), Refusal> {
    let Some(node) = context.ledger.node(row.node) else {
        return Ok(());
    };
    if node.pool.is_none() {
        let reason = format!(
            "node {0} is in no pool; label it berth.io/pool, or run `berthctl node register {0} --pool POOL`",
            node.name
        );
        return Err(invalid("node", reason));
    }
    let has_its_vlan = |other: &&Arc<Eni>| {
        other.number != row.number && other.vlan.is_some() && other.vlan == row.vlan
    };
    if let Some(other) = context.ledger.enis_of(node.id).find(has_its_vlan) {
        return Err(in_use_error(
            command,
            format!(
                "the ledger still has its VLAN on ENI {}; try again later",
                other.number
            ),
        ));
    }
    for family in Family::ALL {
        let used = on_it.iter().filter(|at| Family::of(**at) == family).count() as u32;
        if used > node.addresses_per_eni {
            return Err(Refusal::EniFull {
                eni: row.number,
                used,
                capacity: node.addresses_per_eni,
            });
        }
    }
    Ok(())
}

/// Some addresses in `changes` may belong to a job that was still trying to assign them. Returns
/// the changes that take them out of that job. The job then continues with a new idempotency token,
/// or ends if it has no addresses left.
fn remove_from_jobs(context: &Context, changes: &[Change]) -> Vec<Change> {
    let is_placed = |at: &IpAddr| {
        changes.iter().any(|change| matches!(change, Change::Address { address, before: Some(AddressState::Reserved { .. }), .. } if address == at))
    };
    let relieved = |job: &Arc<Job>| {
        let mut after = (**job).clone();
        after.addresses.retain(|at| !is_placed(at));
        after.attempt += 1;
        Change::Job {
            id: job.id,
            before: Some(job.clone()),
            after: (!after.addresses.is_empty()).then(|| Arc::new(after)),
        }
    };
    context
        .ledger
        .jobs()
        .filter(|job| job.addresses.iter().any(is_placed))
        .map(relieved)
        .collect()
}

/// Returns the changes that clear the `lost` mark of claims whose address has turned out to be on
/// this ENI.
fn clear_lost_marks(context: &Context, changes: &[Change]) -> Vec<Change> {
    let is_placed = |claim: &&Arc<Claim>| {
        let is_its = |change: &Change| matches!(change, Change::Address { address, .. } if claim.addresses.contains(address));
        changes.iter().any(is_its)
    };
    let found = |claim: &Arc<Claim>| {
        ending::claim_change(
            claim,
            Claim {
                lost: None,
                ..(**claim).clone()
            },
        )
    };
    context
        .ledger
        .claims_lost()
        .filter(is_placed)
        .map(found)
        .collect()
}

#[cfg(test)]
mod tests;
