//! Invariants about the changes that one command made: allowed state transitions (A3), the effect
//! of a DEL (A6 and A7), and the delay before an address is reused (A11).

use super::{Violation, violation};
use crate::command::{CommandKind, Header, Proposal, Release};
use crate::event::EventGroup;
use crate::id::NodeId;
use crate::ledger::Ledger;
use crate::row::{
    AddressState, BOUND_AHEAD, Change, ClaimPhase, Phase, is_claim_transition_allowed,
    is_transition_allowed,
};

/// Checks that addresses and claims made only allowed state transitions, and that a static address
/// was assigned only through its own claim (invariant A3).
pub fn steps_allowed(group: &EventGroup) -> Result<(), Violation> {
    for change in &group.changes {
        claim_step_allowed(change, group.cause)?;
        let Change::Address {
            address,
            before,
            after,
            ..
        } = change
        else {
            continue;
        };
        if !is_transition_allowed(before.as_ref(), after.as_ref()) {
            let from = Phase::of(before.as_ref()).name();
            let to = Phase::of(after.as_ref()).name();
            return violation(
                "A3",
                format!(
                    "{address} changed from {from} to {to} (command {}), which is not allowed",
                    group.cause
                ),
            );
        }
        if let (Some(AddressState::Held { claim, .. }), Some(AddressState::Bound { key, .. })) =
            (before, after)
        {
            let by_its_claim = |change: &Change| {
                matches!(change, Change::Allocation { after: Some(row), .. }
                    if row.key == *key && row.claim == Some(*claim))
            };
            if !group.changes.iter().any(by_its_claim) {
                return violation(
                    "A3",
                    format!(
                        "{address} of claim {claim} was assigned to pod interface {key}, which does not hold that claim"
                    ),
                );
            }
        }
    }
    Ok(())
}

fn claim_step_allowed(change: &Change, cause: CommandKind) -> Result<(), Violation> {
    let Change::Claim { id, before, after } = change else {
        return Ok(());
    };
    let before = before.as_deref();
    let after = after.as_deref();
    if is_claim_transition_allowed(before, after, cause) {
        return Ok(());
    }
    let [from, to] = [before, after].map(|claim| ClaimPhase::of(claim).name());
    violation(
        "A3",
        format!("claim {id} changed from {from} to {to} (command {cause}), which is not allowed"),
    )
}

/// Checks that no released or temporarily withheld address was reused before its waiting period
/// ended (invariant A11).
pub fn cooling_period_respected(group: &EventGroup) -> Result<(), Violation> {
    for change in &group.changes {
        if let Change::Address {
            address,
            before:
                Some(AddressState::Cooling { until_ms, .. } | AddressState::Answered { until_ms, .. }),
            after,
            ..
        } = change
            // The address may keep waiting. It may also be removed along with a dead node's ENI,
            // because it gets a new waiting period after that.
            && !matches!(Phase::of(after.as_ref()), Phase::Cooling | Phase::Releasing)
            // A node's report after a recovery may show that a pod already had the address.
            && group.cause != CommandKind::ConfirmNode
            // The operator's copy may show that a claim already had the address.
            && group.cause != CommandKind::MergeCopy
            // The pod that had the address may request it again once its old interface is gone.
            && group.cause != CommandKind::Reclaim
            // Withholding the address does not give it to any pod.
            && group.cause != CommandKind::Withhold
            && group.ledger_time_ms < *until_ms
        {
            let now_ms = group.ledger_time_ms;
            return violation(
                "A11",
                format!(
                    "{address} was reused at ledger time {now_ms} ms, before its cooling period ended at {until_ms} ms"
                ),
            );
        }
    }
    Ok(())
}

/// Checks that repeating a DEL changes nothing (invariant A6). `after` is the ledger after the
/// first DEL.
pub fn repeated_del_changes_nothing(after: &Ledger, del: &Proposal) -> Result<(), Violation> {
    let header = Header {
        ledger_time_ms: after.ledger_time_ms(),
        wall_time_ms: after.wall_time_ms(),
    };
    match after
        .clone()
        .apply(&header, vec![del.clone()])
        .groups
        .first()
    {
        None => Ok(()),
        Some(group) => violation(
            "A6",
            format!(
                "a repeated DEL changed {} record(s) of the ledger, but must change none",
                group.changes.len()
            ),
        ),
    }
}

/// Checks that a DEL released only the allocation that it refers to (invariant A7). The interface,
/// generation and node must match, and the ADD must not be newer than the DEL.
///
/// There is one exception. The DEL may also release other interfaces of the sandbox that got their
/// addresses in advance.
pub fn del_released_only_its_target(del: &Release, group: &EventGroup) -> Result<(), Violation> {
    for change in &group.changes {
        let Change::Allocation {
            key,
            before: Some(row),
            after: None,
        } = change
        else {
            continue;
        };
        let beside = key.cluster == del.key.cluster && key.container == del.key.container;
        if row.parameters == BOUND_AHEAD && **key != del.key && beside {
            continue;
        }
        let named = del.generation.is_none_or(|named| named == row.generation);
        let by_shim = del.proof.is_from_runtime();
        let later = by_shim && row.boot == del.boot && row.invoked_at_ms > del.invoked_at_ms;
        let elsewhere = by_shim && del.node != NodeId(0) && del.node != row.node;
        if **key != del.key || !named || later || elsewhere {
            return violation(
                "A7",
                format!("the DEL of {} wrongly released allocation {key}", del.key),
            );
        }
    }
    Ok(())
}
