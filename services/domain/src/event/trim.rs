//! Removes a vSwitch's unchanged address reservations from an event before the event is stored in
//! the history.
//!
//! An event records a vSwitch's row both before and after the change. A vSwitch can have thousands
//! of reservations. If each new reservation stored all the earlier ones again, the history would
//! grow quadratically.

use super::EventGroup;
use crate::row::{Change, VSwitch};
use std::borrow::Cow;
use std::sync::Arc;

/// Returns the form of the event group that is hashed and stored. If `is_trimmed` is set, that form
/// omits the vSwitch reservations that did not change.
pub(super) fn stored_form(group: &EventGroup) -> Cow<'_, EventGroup> {
    if !group.is_trimmed {
        return Cow::Borrowed(group);
    }
    Cow::Owned(EventGroup {
        changes: group.changes.iter().map(trim).collect(),
        ..group.clone()
    })
}

/// Returns a copy of `change` whose vSwitch rows list only the reservations that changed.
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
