//! Starts a recovery, which restarts the cluster from a ledger that may be out of date. Until the
//! nodes have reported their pods, any address that looks unused may be in use.

use super::begin_job::as_detached;
use super::{Context, Decided, Decision, invalid};
use crate::command::Recover;
use crate::id::{ClusterId, NodeId, Revision};
use crate::legacy;
use crate::outcome::{Outcome, Refusal};
use crate::row::{
    AddressState, Change, ClaimState, Eni, EniState, Job, NO_NODE, OnEni, Recovery, RecoveryKind,
    UNKNOWN_NODES, Work,
};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

/// The minimum number of revisions that a recovery skips.
///
/// Clients may remember revisions, and IDs derived from them, that the lost cluster issued after
/// the backup. The recovered cluster must not issue these again. At 10,000 changes per second, a
/// cluster would need three years to use up this many revisions.
pub const JUMP_MIN: u64 = 1 << 40;
/// An upper bound on the revisions that any cluster can produce in a millisecond.
const REVISIONS_PER_MS: u64 = 1_000;

/// Returns how many revisions a recovery skips. The target revision is based on the wall clock, so
/// that two recoveries from the same data never use the same numbers.
pub fn revision_jump(from: Revision, wall_ms: u64) -> u64 {
    let by_clock = wall_ms.saturating_mul(REVISIONS_PER_MS);
    by_clock.saturating_sub(from.0).max(JUMP_MIN)
}

pub(super) fn decide(
    context: &Context,
    proposal: &crate::command::Proposal,
    command: &Recover,
) -> Decided {
    let ledger = context.ledger;
    check(context, command)?;
    // Several nodes may report the same rollback, so ignore it if a recovery is already open.
    if command.kind == RecoveryKind::RolledBack && ledger.is_recovering() {
        return Ok(Decision::nothing(Outcome::Done));
    }
    let mut changes: Vec<Change> = Vec::new();
    let members = ledger.members().map(|member| Change::Member {
        id: member.id,
        before: Some(member.clone()),
        after: None,
    });
    if !command.kind.is_in_place() {
        changes.extend(members);
    }
    forget_strays(context, &mut changes);
    forget_jobs(context, &mut changes);
    let mut waiting: BTreeSet<NodeId> = ledger.nodes().map(|node| node.id).collect();
    if command.unknown_nodes {
        waiting.insert(UNKNOWN_NODES);
    }
    let before = ledger.recovery().cloned();
    let after = Recovery {
        number: before
            .as_ref()
            .map_or(0, |row| row.number)
            .saturating_add(1),
        kind: command.kind,
        former: ledger.cluster().clone(),
        earlier: earlier_cluster_ids(context),
        cluster: command.cluster.clone(),
        follows: ledger.revision(),
        began: context.revision,
        began_ms: context.now_ms,
        began_wall_ms: context.wall_ms,
        ordered_by: proposal.principal.clone(),
        reason: proposal.reason.clone(),
        closed: waiting.is_empty().then_some(context.revision),
        waiting,
        restored_wall_ms: (!legacy::omits_restored_time(ledger))
            .then(|| restored_wall_ms(context, command.kind)),
        copied: None,
        earlier_loss: ledger
            .last_loss()
            .filter(|_| !legacy::omits_earlier_loss(ledger)),
        offered_by: Vec::new(),
    };
    changes.push(Change::Recovery {
        before,
        after: Some(Arc::new(after)),
    });
    Ok(Decision {
        changes,
        outcome: Outcome::Done,
    })
}

/// Returns the restore time to record. If several clusters come from the same installation, this
/// time shows which is the newest. It never decreases, so a slow clock cannot make a restored
/// cluster look older than the cluster that it was restored from.
fn restored_wall_ms(context: &Context, kind: RecoveryKind) -> u64 {
    let before = context.ledger.position();
    if kind == RecoveryKind::RolledBack {
        return before.restored_wall_ms;
    }
    context
        .wall_ms
        .max(before.incarnation_ms().saturating_add(1))
}

fn check(context: &Context, command: &Recover) -> Result<(), Refusal> {
    let jump = command.revision_jump;
    let own = context.ledger.cluster();
    if command.kind.is_in_place() && command.cluster != *own {
        let reason = format!(
            "these servers are cluster {own}, not {}; check the id, and name only that cluster's servers with --endpoint",
            command.cluster
        );
        return Err(invalid("cluster_id", reason));
    }
    if !command.kind.is_in_place() && command.cluster == *own {
        let reason = "the recovered cluster needs a new cluster id, so that members of the old cluster cannot be mistaken for its own";
        return Err(invalid("cluster", reason));
    }
    let reached = context.ledger.revision().0.checked_add(jump);
    // Leave at least half of the number range for future revisions.
    if jump < JUMP_MIN || reached.is_none_or(|reached| reached > u64::MAX / 2) {
        return Err(invalid(
            "revision_jump",
            format!(
                "{jump} is out of range: it must be at least {JUMP_MIN}, and keep the revision below 2^63"
            ),
        ));
    }
    Ok(())
}

/// Returns the IDs that the cluster had before earlier recoveries. Old ENIs may still be tagged
/// with them.
fn earlier_cluster_ids(context: &Context) -> Vec<ClusterId> {
    let before = context
        .ledger
        .recovery()
        .filter(|_| !legacy::omits_earlier_cluster_ids(context.ledger));
    before.map_or_else(Vec::new, |row| row.former_cluster_ids().cloned().collect())
}

/// Deletes all cloud jobs, and the rows of ENIs that were being created or deleted. These
/// operations may have been completed or undone since the backup. So their real state must be read
/// from the cloud again. ENIs that are attached, or detached and kept, stay in the ledger.
fn forget_jobs(context: &Context, changes: &mut Vec<Change>) {
    let free = AddressState::Free {
        since: context.revision,
    };
    for job in context.ledger.jobs() {
        for address in &job.addresses {
            let before = context.ledger.address_state(*address);
            let claim = context.ledger.claim_with(*address);
            let held = claim.map(|claim| AddressState::Held {
                claim: claim.id,
                on: moving_eni_as_detached(context, job),
            });
            let after = held.unwrap_or_else(|| free.clone());
            let change = Change::address(job.vswitch, *address, before, Some(after));
            changes.push(change);
        }
        changes.push(Change::Job {
            id: job.id,
            before: Some(job.clone()),
            after: None,
        });
    }
    for eni in context.ledger.enis() {
        let mut jobs = context.ledger.jobs_of(eni.node);
        let job = jobs.find(|job| job.eni == eni.number);
        let after = match eni.state {
            EniState::Kept => continue,
            EniState::InUse => {
                if detach_unused_claim(context, changes, eni) {
                    Some(as_detached(context, eni))
                } else {
                    continue;
                }
            }
            _ if job.is_some_and(|job| moving_eni_as_detached(context, job).is_some()) => {
                Some(as_detached(context, eni))
            }
            _ => None,
        };
        changes.push(Change::Eni {
            number: eni.number,
            before: Some(eni.clone()),
            after: after.map(Arc::new),
        });
    }
}

/// If the job is moving an ENI with static addresses, returns that ENI as being on no node. When a
/// pod next needs the addresses, the ENI is moved from wherever it really is.
fn moving_eni_as_detached(context: &Context, job: &Job) -> Option<OnEni> {
    let moves = job.work == Work::MoveEni;
    let is_claims = |at: &IpAddr| context.ledger.claim_with(*at).is_some();
    let eni = context.ledger.eni(job.eni)?.id.clone()?;
    (moves && job.addresses.iter().any(is_claims)).then_some(OnEni { node: NO_NODE, eni })
}

/// Handles an ENI that carries only the addresses of one claim without a pod. Such an ENI may have
/// moved to another node since the backup, so its addresses are recorded as being on no node.
/// Returns false, and changes nothing, for any other ENI.
fn detach_unused_claim(context: &Context, changes: &mut Vec<Change>, eni: &Eni) -> bool {
    let ledger = context.ledger;
    let (Some(claim), Some(id)) = (ledger.claim_with(eni.primary), &eni.id) else {
        return false;
    };
    let is_held = matches!(claim.state, ClaimState::Held { .. });
    if !is_held || ledger.addresses_on(eni) != claim.addresses {
        return false;
    }
    changes.extend(claim.addresses.iter().map(|at| {
        let on = Some(OnEni {
            node: NO_NODE,
            eni: id.clone(),
        });
        let before = ledger.address_state(*at);
        let claim = claim.id;
        let after = AddressState::Held { claim, on };
        Change::address(eni.vswitch, *at, before, Some(after))
    }));
    true
}

/// Deletes the sandboxes that nodes reported in an earlier recovery, and that never became
/// allocations. Every node now reports its sandboxes again.
fn forget_strays(context: &Context, changes: &mut Vec<Change>) {
    let ledger = context.ledger;
    let mut seen = BTreeSet::new();
    for stray in ledger.strays() {
        changes.push(Change::Stray {
            node: stray.node,
            key: stray.key.clone(),
            before: Some(stray.clone()),
            after: None,
        });
        for address in &stray.addresses {
            let state = ledger.address_state(*address);
            let after = match &state {
                Some(AddressState::Quarantined { .. }) => AddressState::Free {
                    since: context.revision,
                },
                Some(AddressState::Disputed { claim }) => AddressState::Held {
                    claim: *claim,
                    on: None,
                },
                _ => continue,
            };
            if let Some(vswitch) = ledger
                .vswitch_containing(*address)
                .filter(|_| seen.insert(*address))
            {
                changes.push(Change::address(vswitch.id, *address, state, Some(after)));
            }
        }
    }
}

#[cfg(test)]
mod tests;
