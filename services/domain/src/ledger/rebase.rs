//! Keeps the history replayable after a restore that combined two sources: a backup, and the
//! operator's newer copy of the claims and settings.
//!
//! The backup's history does not lead to the combined state. So this module appends events for the
//! difference.

use super::{Ledger, Record};
use crate::event::{EventGroup, next_chain_hash};
use crate::id::Revision;
use crate::row::Change;
use crate::stored;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The maximum number of changes in each generated event group, so that a group fits into one page
/// of a history query.
const CHANGES_PER_GROUP: usize = 64;

impl Ledger {
    /// Connects this ledger to the history of `older`. Returns the event groups that lead from the
    /// state of `older` to this ledger's state. `recovery` is this ledger's last event group.
    pub fn rebase(&mut self, older: &Self, recovery: &EventGroup) -> Vec<EventGroup> {
        if let Some(row) = self.recoveries.last.as_mut().map(Arc::make_mut) {
            row.copied = Some(row.follows);
            row.follows = older.revision;
        }
        let jump = vec![Change::Recovery {
            before: older.recovery().cloned(),
            after: self.recovery().cloned(),
        }];
        let changes = difference(older, self);
        let steps =
            std::iter::once(jump).chain(changes.chunks(CHANGES_PER_GROUP).map(<[Change]>::to_vec));
        self.chain = older.chain;
        let blank = EventGroup {
            changes: Vec::new(),
            is_trimmed: false,
            ..recovery.clone()
        };
        let mut groups = Vec::new();
        for (revision, changes) in (recovery.revision.0..).zip(steps) {
            let mut group = EventGroup {
                revision: Revision(revision),
                changes,
                ..blank.clone()
            };
            group.chain = next_chain_hash(&self.chain, &group, &mut self.scratch);
            self.chain = group.chain;
            self.revision = group.revision;
            groups.push(group);
        }
        groups
    }

    /// Returns the changes that would create all rows except the recovery, in snapshot order.
    fn creations(&self) -> impl Iterator<Item = Change> {
        // Take the vSwitches from the ledger directly, because a snapshot splits a large one into
        // several records.
        let vswitches = self.vswitches().cloned().map(Record::VSwitch);
        let others = self
            .records()
            .filter(|record| !matches!(record, Record::VSwitch(_) | Record::Recovery(_)));
        vswitches.chain(others).filter_map(Change::of_record)
    }
}

/// Returns the changes that turn `older` into `newer`. Removals come first and in reverse order, so
/// that no name or address is used twice in between.
fn difference(older: &Ledger, newer: &Ledger) -> Vec<Change> {
    let key = |row: &Change| stored::to_bytes(&row.key());
    let mut left: BTreeMap<_, _> = older
        .creations()
        .enumerate()
        .map(|(at, row)| (key(&row), (at, row)))
        .collect();
    let mut removed = BTreeMap::new();
    let mut changes = Vec::new();
    for row in newer.creations() {
        match left.remove(&key(&row)) {
            Some((_, old)) if old == row => {}
            Some((_, old)) if can_update(&old, &row) => changes.push(row.following(old)),
            old => {
                removed.extend(old);
                changes.push(row);
            }
        }
    }
    removed.extend(left.into_values());
    let removals = removed
        .into_values()
        .rev()
        .map(|old| old.key().following(old));
    removals.chain(changes).collect()
}

/// Returns true if the row can be updated in place without changing its index entries. Otherwise it
/// must be removed and created again.
fn can_update(old: &Change, new: &Change) -> bool {
    match (old, new) {
        (Change::Address { .. }, _) => false,
        (
            Change::Claim {
                after: Some(old), ..
            },
            Change::Claim {
                after: Some(new), ..
            },
        ) => old.name == new.name && old.addresses == new.addresses,
        _ => true,
    }
}
