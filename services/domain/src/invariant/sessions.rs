//! The invariant about reboots, and about what an expired session proves (A10).

use super::{Violation, violation};
use crate::command::CommandKind;
use crate::event::EventGroup;
use crate::ledger::Ledger;
use crate::row::{Allocation, Change, ClaimState};
use std::sync::Arc;

/// Checks that no session or allocation belongs to one of its node's previous boots (invariant
/// A10). The exception is a boot at another IP address, which may be on a machine that still runs.
pub(super) fn none_from_ended_boots(ledger: &Ledger) -> Result<(), Violation> {
    for session in ledger.sessions_from(crate::id::NodeId(0)) {
        let node = session.node;
        let boot = &session.boot;
        if session.has_ended(boot) {
            return violation(
                "A10",
                format!(
                    "the session of node {node} belongs to an earlier boot ({boot}), and should have ended when the node rebooted"
                ),
            );
        }
        let dead = |row: &&Arc<Allocation>| {
            session.has_ended(&row.boot) && !ledger.is_unknown_to_agent(row)
        };
        if let Some(row) = ledger.node_allocations(node).find(dead) {
            let what = format!(
                "allocation {} remains from an earlier boot of its node ({})",
                row.key, row.boot
            );
            return violation("A10", what);
        }
    }
    Ok(())
}

/// Checks that one command did not take an address from a pod without proof that the pod is gone
/// (invariant A10).
///
/// The expiry of a session must not free anything. A static address may move directly to another
/// node only if the old node's session has expired in a way that proves the address is blocked.
///
/// Live migrations are exempt, and so are the nodes' reports after a recovery.
pub fn handover_has_proof(before: &Ledger, group: &EventGroup) -> Result<(), Violation> {
    let is_use =
        |change: &Change| matches!(change, Change::Address { .. } | Change::Allocation { .. });
    if group.cause == CommandKind::ExpireSession && group.changes.iter().any(is_use) {
        return violation(
            "A10",
            "the expiry of a node's session changed an address or allocation, which it must never do",
        );
    }
    for change in &group.changes {
        let Change::Claim {
            before: Some(was),
            after: Some(is),
            ..
        } = change
        else {
            continue;
        };
        let (
            ClaimState::Bound {
                node, generation, ..
            },
            ClaimState::Bound { node: now, key, .. },
        ) = (&was.state, &is.state)
        else {
            continue;
        };
        let silenced = before
            .session(*node)
            .zip(before.vswitch(was.vswitch))
            .is_some_and(|(session, vswitch)| session.proves_fenced(*generation, was.id, vswitch));
        let has_migrated = was.standby() == Some(key);
        if node != now && !silenced && !has_migrated && group.cause != CommandKind::ConfirmNode {
            let what = format!(
                "claim {} moved from node {node} to node {now} without proof that the old pod is gone",
                was.name
            );
            return violation("A10", what);
        }
    }
    Ok(())
}
