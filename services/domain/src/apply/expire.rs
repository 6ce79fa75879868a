//! Processes everything that has expired by the current ledger time:
//! - the cooling periods of released addresses,
//! - the TTLs of claims,
//! - the records of past DELs (tombstones), and
//! - stored request results.

use super::{Context, Decided, Decision, delete_claim, ending, invalid, request};
use crate::address::address;
use crate::command::Expire;
use crate::id::ClaimId;
use crate::outcome::Outcome;
use crate::planted::{self, Planted};
use crate::row::{AddressState, Change};

/// The maximum number of rows that one `Expire` command may request. This keeps its event to a few
/// hundred kilobytes, and its duration to milliseconds.
const LIMIT_MAX: u32 = 4_096;

/// A row that has expired.
///
/// Rows with the same expiry time and hash differ only in `slot`, which is not the same on all
/// replicas. So such rows must all expire in the same command. Otherwise the replicas could pick
/// different ones.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Due {
    Cooling(u128),
    Claim(ClaimId),
    Tombstone { hash: u64, slot: u32 },
    Request { hash: u64, slot: u32 },
}

pub(super) fn decide(context: &Context, command: &Expire) -> Decided {
    if command.limit == 0 || command.limit > LIMIT_MAX {
        return Err(invalid(
            "limit",
            format!("must be 1 to {LIMIT_MAX}, but is {}", command.limit),
        ));
    }
    let mut changes = Vec::new();
    let due = due_rows(context, command.limit as usize);
    let rows = due.len() as u32;
    for (_, due) in due {
        expire(context, &mut changes, due);
    }
    if planted::has(Planted::ExpiryUnordered) {
        changes = unordered(changes);
    } else {
        changes.sort_by(by_key)
    }
    Ok(Decision {
        changes,
        outcome: Outcome::Rows(rows),
    })
}

/// Shuffles the changes through a hash map. Used only by tests that inject the bug
/// [`Planted::ExpiryUnordered`].
fn unordered(changes: Vec<Change>) -> Vec<Change> {
    let map: std::collections::HashMap<usize, Change> = changes.into_iter().enumerate().collect();
    map.into_values().collect()
}

/// Returns up to `limit` expired rows, oldest first. If further rows have the same time and hash as
/// the last one, they are included too.
fn due_rows(context: &Context, limit: usize) -> Vec<(u64, Due)> {
    let ledger = context.ledger;
    let cooling = ledger
        .addresses
        .cooling()
        .map(|(at, number)| (at, Due::Cooling(number)));
    // No claim expires during a recovery, because a running pod may still use it.
    let claims = ledger.claims_due().map(|(at, id)| (at, Due::Claim(id)));
    let tombstones = ledger
        .attachments
        .tombstones()
        .map(|(at, hash, slot)| (at, Due::Tombstone { hash, slot }));
    let requests = ledger
        .requests
        .due()
        .map(|(at, hash, slot)| (at, Due::Request { hash, slot }));
    let mut due = Vec::new();
    take_due(cooling, context.now_ms, limit, &mut due);
    take_due(claims, context.now_ms, limit, &mut due);
    take_due(tombstones, context.now_ms, limit, &mut due);
    take_due(requests, context.now_ms, limit, &mut due);
    due.sort_unstable();
    let cut = due
        .iter()
        .skip(limit)
        .position(|row| !is_tie(row, &due[limit - 1]));
    due.truncate(cut.map_or(due.len(), |cut| limit + cut));
    due
}

/// Appends up to `limit` expired rows from one queue to `due`. If further rows have the same time
/// and hash as the last one, they are appended too.
fn take_due(
    queue: impl Iterator<Item = (u64, Due)>,
    now_ms: u64,
    limit: usize,
    due: &mut Vec<(u64, Due)>,
) {
    let start = due.len();
    for row in queue.take_while(|(at, _)| *at <= now_ms) {
        let taken = due.len() - start;
        if taken >= limit && !due.last().is_some_and(|last| is_tie(last, &row)) {
            break;
        }
        due.push(row);
    }
}

fn is_tie(row: &(u64, Due), other: &(u64, Due)) -> bool {
    row.0 == other.0
        && match (row.1, other.1) {
            (Due::Tombstone { hash: a, .. }, Due::Tombstone { hash: b, .. })
            | (Due::Request { hash: a, .. }, Due::Request { hash: b, .. }) => a == b,
            (a, b) => a == b,
        }
}

/// Orders changes by their contents rather than by storage slot, so that the order is the same on
/// every replica.
fn by_key(change: &Change, other: &Change) -> std::cmp::Ordering {
    match (change, other) {
        (
            Change::Tombstone {
                key: a,
                before: Some(x),
                ..
            },
            Change::Tombstone {
                key: b,
                before: Some(y),
                ..
            },
        ) => (x.expires_at_ms, a).cmp(&(y.expires_at_ms, b)),
        (
            Change::Request {
                principal: a,
                id: x,
                ..
            },
            Change::Request {
                principal: b,
                id: y,
                ..
            },
        ) => (a, x).cmp(&(b, y)),
        _ => kind(change).cmp(&kind(other)),
    }
}

fn kind(change: &Change) -> u8 {
    match change {
        Change::Tombstone { .. } => 1,
        Change::Request { .. } => 2,
        // Addresses and claims stay in the order in which they expired, because the sort is stable.
        _ => 0,
    }
}

fn expire(context: &Context, changes: &mut Vec<Change>, due: Due) {
    let ledger = context.ledger;
    match due {
        Due::Cooling(number) => changes.extend(end_cooling(context, number)),
        Due::Claim(id) => {
            if let Some(claim) = ledger.claim(id) {
                delete_claim::cool(context, changes, claim);
                changes.push(ending::claim_removal(claim));
            }
        }
        Due::Tombstone { slot, .. } => {
            let row = ledger.attachments.at(slot);
            changes.extend(row.and_then(|row| {
                let before = Some(row.tombstone()?.clone());
                Some(Change::Tombstone {
                    key: row.key().clone(),
                    before,
                    after: None,
                })
            }));
        }
        Due::Request { slot, .. } => {
            changes.extend(ledger.requests.at(slot).map(request::result_removal));
        }
    }
}

fn end_cooling(context: &Context, number: u128) -> Option<Change> {
    let address = address(number);
    let vswitch = context.ledger.vswitches.containing(number)?;
    let before = context.ledger.address_state(address)?;
    let after = after_cooling(context, Some(&before));
    Some(Change::address(vswitch, address, Some(before), Some(after)))
}

/// Returns the state of an address that becomes available again. It becomes pre-allocated if it
/// spent its cooling period on an ENI, and free otherwise.
pub(super) fn after_cooling(context: &Context, before: Option<&AddressState>) -> AddressState {
    match before {
        Some(AddressState::Cooling {
            node: Some(node),
            eni: Some(eni),
            ..
        }) => AddressState::Idle {
            node: *node,
            eni: Some(eni.clone()),
        },
        _ => AddressState::Free {
            since: context.revision,
        },
    }
}

#[cfg(test)]
mod tests;
