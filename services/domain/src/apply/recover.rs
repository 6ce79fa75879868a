//! The cluster begins anew out of what is known, which may be old: whatever is not bound or held may be in use.

use super::begin_job::kept;
use super::{Context, Decided, Decision, invalid};
use crate::command::Recover;
use crate::id::{ClusterId, NodeId, Revision};
use crate::outcome::{Outcome, Refusal};
use crate::row::{
    AddressState, Change, ClaimState, Eni, EniState, Job, NO_NODE, OnEni, Recovery, RecoveryKind,
    UNKNOWN_NODES, Work,
};
use crate::version::{CLOUD, LIFE_CYCLE, LOSSES};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

/// Ids are revisions, and clients remember both. The old cluster may have gone on after what is known here: by no more
/// than this, which at ten thousand changes a second, day and night, takes three years.
pub const JUMP_MIN: u64 = 1 << 40;
/// No cluster makes so many.
const REVISIONS_PER_MS: u64 = 1_000;

/// How many revisions a recovery skips. It goes by the wall clock, so that two recoveries of the same data never use one number twice.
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
    // Several nodes notice one rollback.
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
        earlier: earlier(context),
        cluster: command.cluster.clone(),
        follows: ledger.revision(),
        began: context.revision,
        began_ms: context.now_ms,
        began_wall_ms: context.wall_ms,
        ordered_by: proposal.principal.clone(),
        reason: proposal.reason.clone(),
        closed: waiting.is_empty().then_some(context.revision),
        waiting,
        restored_wall_ms: (ledger.version() >= LIFE_CYCLE)
            .then(|| restored_wall_ms(context, command.kind)),
        copied: None,
        earlier_loss: ledger.last_loss().filter(|_| ledger.version() >= LOSSES),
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

/// It only grows, so a slow clock cannot make a restored cluster look older than its source.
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
    // Half of all numbers stay for what comes after.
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

/// Only where there can be ENIs: an older program could not read the row.
fn earlier(context: &Context) -> Vec<ClusterId> {
    let before = context.ledger.recovery();
    let before = before.filter(|_| context.ledger.version() >= CLOUD);
    before.map_or_else(Vec::new, |row| row.formers().cloned().collect())
}

/// What a job of the old cluster was about may have been done, undone and done again since: nothing is concluded from it, and
/// the cloud is looked at anew. ENIs that no job needs stay.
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
                on: kept_on(context, job),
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
            EniState::InUse => match held_alone(context, changes, eni) {
                true => Some(kept(context, eni)),
                false => continue,
            },
            _ if job.is_some_and(|job| kept_on(context, job).is_some()) => Some(kept(context, eni)),
            _ => None,
        };
        changes.push(Change::Eni {
            number: eni.number,
            before: Some(eni.clone()),
            after: after.map(Arc::new),
        });
    }
}

/// Where the claim's addresses are that a job moves with their ENI. Whoever wants it next takes it from wherever it is.
fn kept_on(context: &Context, job: &Job) -> Option<OnEni> {
    let moves = job.work == Work::MoveEni;
    let is_claims = |at: &IpAddr| context.ledger.claim_with(*at).is_some();
    let eni = context.ledger.eni(job.eni)?.id.clone()?;
    (moves && job.addresses.iter().any(is_claims)).then_some(OnEni { node: NO_NODE, eni })
}

/// An ENI that a claim without a pod has for itself may have gone to another node since the backup: nobody finds it on this one.
fn held_alone(context: &Context, changes: &mut Vec<Change>, eni: &Eni) -> bool {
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
        let (before, claim) = (ledger.address_state(*at), claim.id);
        let after = AddressState::Held { claim, on };
        Change::address(eni.vswitch, *at, before, Some(after))
    }));
    true
}

/// Every node reports anew; what the reports of an earlier recovery said is void.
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
