//! Leaves a vSwitch's unchanged reservations out of the events that the history stores.
//!
//! An event records a vSwitch's row both before and after the change. A vSwitch can have thousands
//! of reservations, so a history with whole rows would grow with the square of their number.

use super::EventGroup;
use crate::row::{Change, VSwitch};
use std::borrow::Cow;
use std::sync::Arc;

/// Returns the event group as it is hashed and stored. If `is_trimmed` is set, that form leaves out
/// the vSwitch reservations that did not change.
pub(super) fn stored_form(group: &EventGroup) -> Cow<'_, EventGroup> {
    if !group.is_trimmed {
        return Cow::Borrowed(group);
    }
    Cow::Owned(EventGroup {
        changes: group.changes.iter().map(trim).collect(),
        ..group.clone()
    })
}

/// Removes the reservations that are the same before and after a vSwitch's change.
pub(crate) fn trim(change: &Change) -> Change {
    let Change::VSwitch {
        id,
        before: Some(before),
        after: Some(after),
    } = change
    else {
        return change.clone();
    };
    let trimmed = |row: &VSwitch, other: &VSwitch| {
        let changed = row.reservations_missing_from(other).cloned().collect();
        Some(Arc::new(row.with_only_reservations(changed)))
    };
    Change::VSwitch {
        id: *id,
        before: trimmed(before, after),
        after: trimmed(after, before),
    }
}
