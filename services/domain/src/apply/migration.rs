//! Live migration of virtual machines. During a migration, one claim is used by two sandboxes on
//! two nodes.
//!
//! Each sandbox has an allocation with the claim's addresses. The addresses are bound to the
//! sandbox in which the guest runs, and the other one is called the standby. If either sandbox
//! ends, the other keeps the addresses.

use super::{Context, Decided, Decision, ending, extend_claim, invalid, recovering, session};
use crate::command::{Bind, SwitchSandbox};
use crate::id::{NodeId, PodIdentity, PodName, PodUid};
use crate::legacy;
use crate::outcome::{Outcome, Refusal};
use crate::planted::{self, Planted};
use crate::row::{AddressState, Allocation, BOUND_AHEAD, Change, Claim, ClaimState, Migration};
use std::sync::Arc;

/// Validates the ADD for the target sandbox of a live migration, and returns the claim's new
/// migration state.
///
/// An inactive sandbox may be left over from an earlier migration. There must be proof that it is
/// gone, and its allocation is then added to `ended`.
pub(super) fn begin(
    context: &Context,
    command: &Bind,
    claim: &Claim,
    source: &PodUid,
    vm: &PodName,
    instance: &PodUid,
    ended: &mut Vec<Arc<Allocation>>,
) -> Result<Arc<Migration>, Refusal> {
    let is_meant = |holder: &&Arc<Allocation>| {
        holder.pod.uid == *source
            && holder.addresses == command.addresses
            && holder.vswitch == command.vswitch
    };
    let holder = active(context, claim)
        .filter(is_meant)
        .ok_or(Refusal::Taken {
            address: command.addresses[0],
        })?;
    if let Some(why) = why_cannot_migrate(context, command, claim, holder) {
        return Err(invalid(
            "claim",
            format!(
                "the virtual machine with claim {} cannot migrate: {why}",
                claim.name
            ),
        ));
    }
    if let Some(other) = recovering::other_user(context, &claim.addresses, None) {
        return Err(held_by(claim, other, None));
    }
    end_standby(context, command, claim, ended)?;
    Ok(Arc::new(Migration {
        vm: vm.clone(),
        instance: instance.clone(),
        standby: Some(command.key.clone()),
        settled_at_ms: 0,
    }))
}

fn why_cannot_migrate(
    context: &Context,
    command: &Bind,
    claim: &Claim,
    holder: &Allocation,
) -> Option<&'static str> {
    let has_enis = |id| {
        context
            .ledger
            .node(id)
            .is_some_and(|row| row.pool.is_some() || row.eni_slots > 0)
    };
    // An imported allocation may not have the real network name, so the names are not compared in
    // that case.
    let is_imported = holder.is_adopted() && !legacy::trusts_imported_network_name(context.ledger);
    let is_beside = (is_imported || holder.key.network == command.key.network)
        && holder.key.interface == command.key.interface;
    if claim.name.pod().is_some()
        || !claim
            .name
            .admits(&command.key, &command.pod, context.ledger.version())
    {
        Some("the claim belongs to another pod; give the virtual machine a claim of its own")
    } else if command.parameters == BOUND_AHEAD {
        Some(
            "live migration does not support the annotation berth.io/interfaces; remove it from the virtual machine",
        )
    } else if !is_beside {
        Some(
            "the target pod uses a different network or interface than the source; restart the virtual machine instead",
        )
    } else if holder.node == command.node {
        Some("the migration's source and target pods are on the same node; choose another node")
    } else if has_enis(holder.node) || has_enis(command.node) || command.eni.is_some() {
        Some(
            "an ENI's address cannot be on two nodes at once; restart the virtual machine on the other node instead",
        )
    } else {
        None
    }
}

/// Returns true if the claim's live migration continues after a new ADD for this pod and node. That
/// is the case if the new sandbox only replaces the sandbox in which the guest runs.
pub(super) fn migration_continues(
    context: &Context,
    claim: &Claim,
    pod: &PodIdentity,
    node: NodeId,
) -> bool {
    claim.migration.is_some()
        && active(context, claim).is_some_and(|row| row.pod == *pod && row.node == node)
}

/// Checks that the second sandbox of a live migration is gone before the claim goes to another pod.
/// The caller checks the active sandbox.
pub(super) fn check_next_holder(
    context: &Context,
    command: &Bind,
    claim: &Claim,
    ended: &mut Vec<Arc<Allocation>>,
) -> Result<(), Refusal> {
    if migration_continues(context, claim, &command.pod, command.node)
        || planted::has(Planted::StandbyIgnored)
    {
        return Ok(());
    }
    end_standby(context, command, claim, ended)
}

/// Checks that the inactive sandbox of a live migration is gone, and adds its allocation to
/// `ended`. The same proofs and waiting period apply as for any previous pod of a claim.
fn end_standby(
    context: &Context,
    command: &Bind,
    claim: &Claim,
    ended: &mut Vec<Arc<Allocation>>,
) -> Result<(), Refusal> {
    let settled_at_ms = claim.migration.as_ref().map_or(0, |row| row.settled_at_ms);
    if context.now_ms < settled_at_ms {
        let holder = "a pod that was just deleted, whose network interface may still exist".into();
        return Err(held_by(claim, holder, Some(settled_at_ms)));
    }
    let Some(row) = standby(context, claim) else {
        return Ok(());
    };
    if ended.iter().any(|before| before.key == row.key) {
        return Ok(());
    }
    // An imported sandbox may have no boot ID. In that case, a different boot ID does not prove a
    // reboot.
    let has_boot =
        !row.boot.as_str().is_empty() || legacy::trusts_empty_boot_of_standby(context.ledger);
    let has_rebooted = has_boot
        && row.node == command.node
        && row.boot != command.boot
        && !session::may_run_beside(context, row, &command.boot);
    if has_rebooted || session::is_fenced_by_expiry(context, row) {
        ended.push(row.clone());
        return Ok(());
    }
    let node = &context.node(row.node)?.row.name;
    let holder = format!(
        "pod sandbox {} on node {node}, which is part of a live migration",
        row.key.container
    );
    Err(held_by(claim, holder, None))
}

fn held_by(claim: &Claim, holder: String, settled_at_ms: Option<u64>) -> Refusal {
    Refusal::HeldByLiveHolder {
        claim: claim.name.clone(),
        holder,
        settled_at_ms,
    }
}

/// Returns an error if a live migration is under way. The claim then has two pods. If an
/// administrator confirms that its pod is gone, it is unclear which of them is meant.
pub(super) fn check_not_migrating(claim: &Claim) -> Result<(), Refusal> {
    match claim.standby() {
        None => Ok(()),
        Some(_) => Err(Refusal::InUse {
            what: "claim",
            name: claim.name.to_string(),
            by: "both pods of a live migration hold it; wait until the migration ends, or release them one by one with `berthctl claim \
                 release`".into(),
        }),
    }
}

/// Swaps the roles of a live migration's two sandboxes, so that the addresses are bound to the one
/// in which the guest now runs.
pub(super) fn switch(context: &Context, command: &SwitchSandbox) -> Decided {
    recovering::check_not_recovering(context)?;
    let claim = extend_claim::find_claim(context, command.claim)?;
    let next = standby(context, claim).filter(|row| row.generation == command.to);
    let (Some(last), Some(next), Some(migration)) =
        (active(context, claim), next, &claim.migration)
    else {
        return Ok(Decision::nothing(Outcome::Done));
    };
    let migration = Migration {
        standby: Some(last.key.clone()),
        ..(**migration).clone()
    };
    let mut changes = vec![with_role(last, true)];
    activate(context, &mut changes, claim, next, Some(migration));
    Ok(Decision {
        changes,
        outcome: Outcome::Done,
    })
}

/// Handles the end of one of a live migration's two sandboxes. The other sandbox keeps the
/// addresses. Returns false if the claim has only one sandbox. The caller removes the ended
/// allocation's row.
pub(super) fn end_one_sandbox(
    context: &Context,
    changes: &mut Vec<Change>,
    claim: &Arc<Claim>,
    ended: &Allocation,
    settle_ms: u64,
) -> bool {
    let (Some(standby), Some(migration)) = (standby(context, claim), &claim.migration) else {
        return false;
    };
    if !ended.is_standby && planted::has(Planted::SourceEndsTarget) {
        changes.push(ending::allocation_removal(standby));
        return false;
    }
    let settled_at_ms = migration
        .settled_at_ms
        .max(context.now_ms.saturating_add(settle_ms));
    let left = (settled_at_ms > context.now_ms).then(|| Migration {
        standby: None,
        settled_at_ms,
        ..(**migration).clone()
    });
    if ended.is_standby {
        let after = Claim {
            migration: left.map(Arc::new),
            ..(**claim).clone()
        };
        changes.push(ending::claim_change(claim, after));
    } else {
        activate(context, changes, claim, standby, left);
    }
    true
}

/// Binds the claim and its addresses to `next`, which was the inactive sandbox of the live
/// migration.
fn activate(
    context: &Context,
    changes: &mut Vec<Change>,
    claim: &Arc<Claim>,
    next: &Arc<Allocation>,
    migration: Option<Migration>,
) {
    let key = next.key.clone();
    let generation = next.generation;
    let node = next.node;
    changes.push(with_role(next, false));
    for address in &next.addresses {
        let before = context.ledger.address_state(*address);
        let key = key.clone();
        let after = AddressState::Bound {
            node,
            key,
            generation,
        };
        changes.push(Change::address(next.vswitch, *address, before, Some(after)));
    }
    let after = Claim {
        state: ClaimState::Bound {
            key,
            generation,
            node,
        },
        generation,
        migration: migration.map(Arc::new),
        ..(**claim).clone()
    };
    changes.push(ending::claim_change(claim, after));
}

fn with_role(row: &Arc<Allocation>, is_standby: bool) -> Change {
    Change::Allocation {
        key: row.key.clone(),
        before: Some(row.clone()),
        after: Some(Arc::new(Allocation {
            is_standby,
            ..(**row).clone()
        })),
    }
}

fn active<'a>(context: &Context<'a>, claim: &Claim) -> Option<&'a Arc<Allocation>> {
    match &claim.state {
        ClaimState::Bound { key, .. } => context.ledger.allocation(key),
        ClaimState::Held { .. } => None,
    }
}

fn standby<'a>(context: &Context<'a>, claim: &Claim) -> Option<&'a Arc<Allocation>> {
    context.ledger.allocation(claim.standby()?)
}

#[cfg(test)]
mod tests;
