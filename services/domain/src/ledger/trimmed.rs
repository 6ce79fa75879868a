//! Decides whether a stored event can omit a vSwitch's unchanged address reservations. Also
//! restores the omitted reservations when such an event is replayed.

use super::Ledger;
use crate::event::trim;
use crate::legacy;
use crate::row::Change;
use std::sync::Arc;

/// Returns true if these changes can be stored without their unchanged vSwitch reservations.
/// Omitting the reservations must save space, and a replay must be able to restore the changes
/// exactly. `ledger` must not contain the changes yet.
pub(super) fn can_trim(ledger: &Ledger, changes: &[Change]) -> bool {
    let is_vswitch = |change: &&Change| matches!(change, Change::VSwitch { .. });
    let mut is_smaller = false;
    for change in changes.iter().filter(is_vswitch) {
        let trimmed = trim(change);
        if restore(ledger, &trimmed) != *change {
            return false;
        }
        is_smaller |= trimmed != *change;
    }
    is_smaller && !legacy::stores_unchanged_reservations(ledger)
}

/// Reverses [`trim`] by adding the unchanged reservations back to a change's vSwitch rows. The
/// reservations are read from `ledger`, which must not contain the change yet.
pub(super) fn restore(ledger: &Ledger, change: &Change) -> Change {
    let Change::VSwitch {
        id,
        before: Some(before),
        after: Some(after),
    } = change
    else {
        return change.clone();
    };
    let Some(current) = ledger.vswitch(*id) else {
        return change.clone();
    };
    let unchanged = current.reservations_missing_from(before);
    let mut all = Vec::from_iter(unchanged.chain(after.reservations()).cloned());
    all.sort_by_key(|reservation| reservation.range);
    Change::VSwitch {
        id: *id,
        before: Some(Arc::clone(current)),
        after: Some(Arc::new(after.with_only_reservations(all))),
    }
}
