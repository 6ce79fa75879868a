//! Removes a node, frees its pre-allocated addresses, and revokes its certificate. If the node is
//! confirmed dead, its pods' addresses are released too.

mod enis;
mod kept;

use super::ending::{self, Ending};
use super::{Context, Decided, Decision, identity, recovering};
use crate::command::RemoveNode;
use crate::outcome::{Outcome, Refusal};
use crate::row::{AddressState, Change};
use std::net::IpAddr;

pub(super) fn decide(context: &Context, command: &RemoveNode) -> Decided {
    let entry = context.node(command.node)?;
    let allocations = entry.usage.allocations;
    if allocations > 0 && !command.confirmed_dead {
        return Err(Refusal::InUse {
            what: "node",
            name: entry.row.name.to_string(),
            by: format!(
                "its pods still have {allocations} allocation(s); drain it, or, if you are sure that it is dead, run `berthctl node remove \
                 {} --confirmed-dead`",
                entry.row.name
            ),
        });
    }
    let recovery = context.ledger.recovery();
    let is_report_pending = recovery.is_some_and(|row| row.waiting.contains(&command.node));
    let strays: Vec<_> = context
        .ledger
        .strays()
        .filter(|row| row.node == command.node)
        .cloned()
        .collect();
    if (is_report_pending || !strays.is_empty()) && !command.confirmed_dead {
        return Err(Refusal::InUse {
            what: "node",
            name: entry.row.name.to_string(),
            by: format!(
                "pods from before the restore may still run on it; if you are sure that it is dead, run `berthctl node remove {} \
                 --confirmed-dead`",
                entry.row.name
            ),
        });
    }
    let lent = context
        .ledger
        .node_unbound_addresses(command.node)
        .filter(|(_, state)| matches!(state, AddressState::Lent { .. }))
        .count();
    if lent > 0 && !command.confirmed_dead {
        return Err(Refusal::InUse {
            what: "node",
            name: entry.row.name.to_string(),
            by: format!(
                "its agent holds {lent} warm address(es), which it may have given to pods; if you are sure that the node is dead or empty, \
                 run `berthctl node remove {} --confirmed-dead`",
                entry.row.name
            ),
        });
    }
    let mut changes = Vec::new();
    let ending = Ending {
        node_gone: true,
        ..Ending::default()
    };
    for allocation in context.ledger.node_allocations(command.node) {
        ending::end(context, &mut changes, allocation, ending);
        changes.push(ending::allocation_removal(allocation));
    }
    for (address, before) in context.ledger.node_unbound_addresses(command.node) {
        changes.extend(take_address_off_node(context, address, before));
    }
    enis::remove_enis(context, &mut changes, &entry.row);
    recovering::end_strays(context, &mut changes, &strays, 0);
    recovering::mark_reported(context, &mut changes, command.node);
    if let Some(session) = context.ledger.last_session(command.node) {
        changes.push(Change::Session {
            node: command.node,
            before: Some(session.clone()),
            after: None,
        });
    }
    identity::revoke_node_certificate(context, &mut changes, &entry.row.name);
    changes.push(Change::Node {
        id: command.node,
        before: Some(entry.row.clone()),
        after: None,
    });
    Ok(Decision {
        changes,
        outcome: Outcome::Done,
    })
}

/// Returns the change for an address that was on the removed node without being assigned to a pod.
fn take_address_off_node(
    context: &Context,
    address: IpAddr,
    before: AddressState,
) -> Option<Change> {
    let vswitch = context.ledger.vswitch_containing(address)?.id;
    let after = match &before {
        // The agent may have given this lent address to a pod, so it needs a cooling period.
        AddressState::Lent { node, .. } => ending::cooling(context, vswitch, *node, None),
        AddressState::Idle { .. } => AddressState::Free {
            since: context.revision,
        },
        AddressState::Cooling { until_ms, .. } => AddressState::Cooling {
            until_ms: *until_ms,
            node: None,
            eni: None,
        },
        AddressState::Held { claim, .. } => AddressState::Held {
            claim: *claim,
            on: None,
        },
        _ => return None,
    };
    Some(Change::address(vswitch, address, Some(before), Some(after)))
}
