//! Opens or updates the session of a node's agent. A session with a new boot ID releases all
//! allocations from the node's earlier boots, except those of a boot at another IP address.

use super::ending::{self, Ending};
use super::{Context, Decided, Decision, invalid, recovering, session};
use crate::command::OpenSession;
use crate::id::{BootId, Revision, SessionEpoch};
use crate::outcome::Outcome;
use crate::row::{Allocation, Change, ENDED_BOOTS_MAX, Session};
use std::sync::Arc;

/// Opens a session, or updates the open one.
///
/// This is refused during a recovery, and the agent must report its running pods first. With a
/// session, the agent would unblock all addresses that the restored ledger lists for the node. But
/// other pods may have got those addresses since the backup.
pub(super) fn decide(context: &Context, command: &OpenSession) -> Decided {
    recovering::check_not_recovering(context)?;
    let node = &context.node(command.node)?.row;
    if command.boot.as_str().is_empty() {
        return Err(invalid(
            "boot_id",
            "required: the agent must send its node's boot ID to open a session; if berth-agent sent this request, please report it as a \
             bug",
        ));
    }
    if command.fenced > context.ledger.revision() {
        return Err(invalid(
            "fenced_revision",
            "the agent has seen a newer revision of the ledger than the servers have, so they may have lost data or belong to another \
             cluster; run `berthctl check`. The agent tries again by itself",
        ));
    }
    session::check_boot(context, node, &command.boot)?;
    let open = context.ledger.open_session(command.node);
    match open.filter(|row| row.boot == command.boot) {
        Some(row) => Ok(continue_session(context, command, row)),
        None => {
            session::check_previous_session(context, node, command)?;
            Ok(begin_session(context, command))
        }
    }
}

/// Updates the open session. This happens when the agent has restarted, or confirms which static
/// addresses it would block if the session expired.
///
/// A repeated confirmation is stored only if those addresses or their settings have changed.
/// Otherwise it would use up a revision for nothing.
fn continue_session(context: &Context, command: &OpenSession, before: &Arc<Session>) -> Decision {
    let needs_update = before.fenced == Revision(0) || context.ledger.has_outdated_fences(before);
    let is_own = command.fenced.0 >= before.epoch.0;
    let fenced = if !command.fences {
        Revision(0)
    } else if needs_update && is_own {
        before.fenced.max(command.fenced)
    } else {
        before.fenced
    };
    // A stopping agent may have got an extended lease to cover its restart. End that lease once an
    // agent confirms a revision at or after the lease's start. Only the restarted agent can do
    // that, and by then it has put every static address back on the normal short lease.
    let running = before.long_lease.filter(|since| command.fenced < *since);
    let after = Session {
        fences_since: fences_since(context, command, Some(before)),
        fenced,
        long_lease: command.long_lease.then_some(context.revision).or(running),
        ..(**before).clone()
    };
    let outcome = Outcome::Session(before.epoch);
    if **before == after {
        return Decision::nothing(outcome);
    }
    let change = Change::Session {
        node: command.node,
        before: Some(before.clone()),
        after: Some(Arc::new(after)),
    };
    Decision {
        changes: vec![change],
        outcome,
    }
}

/// Returns the revision since which the agent has been able to block static addresses, or `None` if
/// it cannot. The value carries over within a boot, because the kernel keeps enforcing the blocks
/// even if the agent stops.
fn fences_since(
    context: &Context,
    command: &OpenSession,
    before: Option<&Arc<Session>>,
) -> Option<Revision> {
    let before = before.filter(|row| row.boot == command.boot);
    let since = before.and_then(|row| row.fences_since);
    command.fences.then(|| since.unwrap_or(context.revision))
}

fn begin_session(context: &Context, command: &OpenSession) -> Decision {
    let before = context.ledger.last_session(command.node).cloned();
    let previous = context.ledger.session(command.node);
    let same_boot = previous.filter(|row| row.boot == command.boot && command.fences);
    let epoch = SessionEpoch(context.revision.0);
    let earlier: Vec<_> = allocations_of_earlier_boots(context, command)
        .cloned()
        .collect();
    let after = Session {
        node: command.node,
        boot: command.boot.clone(),
        epoch,
        fences_since: fences_since(context, command, previous),
        fenced: same_boot.map_or(Revision(0), |row| row.fenced),
        expired: None,
        ended_boots: collect_ended_boots(before.as_deref(), &earlier, &command.boot),
        long_lease: command.long_lease.then_some(context.revision),
        refused_boots: Vec::from_iter(before.iter().flat_map(|row| row.refused_boots.clone())),
    };
    let mut changes = vec![Change::Session {
        node: command.node,
        before,
        after: Some(Arc::new(after)),
    }];
    for allocation in earlier.iter().filter(|row| is_gone(context, command, row)) {
        ending::end(context, &mut changes, allocation, Ending::default());
        changes.push(ending::allocation_removal(allocation));
    }
    let strays: Vec<_> = context
        .ledger
        .strays()
        .filter(|row| row.node == command.node && is_earlier_boot(&row.boot, command))
        .filter(|row| !session::may_run_beside(context, &row.allocation(), &command.boot))
        .cloned()
        .collect();
    recovering::end_strays(context, &mut changes, &strays, 0);
    // After a recovery, opening a session also counts as the node's report of its pods. Older
    // agents cannot send a late report. They accept the ledger's list of pods as it is.
    recovering::mark_reported(context, &mut changes, command.node);
    Decision {
        changes,
        outcome: Outcome::Session(epoch),
    }
}

/// Returns true if `boot` is an earlier boot than the one in the command. An empty boot ID does not
/// count, because such a sandbox may belong to the current boot.
fn is_earlier_boot(boot: &BootId, command: &OpenSession) -> bool {
    !boot.as_str().is_empty() && *boot != command.boot
}

/// Returns true if the sandbox of an earlier boot can no longer use its addresses. Either the
/// machine has rebooted, or it has blocked the static address because its own session has expired.
fn is_gone(context: &Context, command: &OpenSession, row: &Allocation) -> bool {
    !session::may_run_beside(context, row, &command.boot)
        || row.claim.is_some() && session::is_fenced_by_expiry(context, row)
}

fn allocations_of_earlier_boots<'a>(
    context: &Context<'a>,
    command: &'a OpenSession,
) -> impl Iterator<Item = &'a Arc<Allocation>> {
    let here = context.ledger.node_allocations(command.node);
    here.filter(|row| is_earlier_boot(&row.boot, command))
}

/// Returns the node's previous boot IDs, oldest first and without duplicates. Only the last
/// `ENDED_BOOTS_MAX` are kept.
fn collect_ended_boots(
    before: Option<&Session>,
    earlier: &[Arc<Allocation>],
    now: &BootId,
) -> Vec<BootId> {
    let known = before.iter().flat_map(|row| &row.ended_boots);
    let seen = earlier.iter().map(|row| &row.boot);
    let last = before.iter().map(|row| &row.boot);
    let mut ended: Vec<BootId> = Vec::new();
    for boot in known.chain(seen).chain(last).filter(|boot| *boot != now) {
        ended.retain(|other| other != boot);
        ended.push(boot.clone());
    }
    ended.split_off(ended.len().saturating_sub(ENDED_BOOTS_MAX))
}

#[cfg(test)]
mod tests;
