//! Continues an older ledger's history up to a ledger that was recovered from a newer copy, so that the history still replays.

use super::{Ledger, Record};
use crate::event::{EventGroup, chained};
use crate::id::Revision;
use crate::row::Change;
use crate::stored;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Keeps each event group small enough for a page of the history.
const CHANGES_PER_GROUP: usize = 64;

impl Ledger {
    /// Moves this ledger onto the history of `older`, and returns the groups that lead from there to it. `recovery` is its last group.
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
            ..recovery.clone()
        };
        let mut groups = Vec::new();
        for (revision, changes) in (recovery.revision.0..).zip(steps) {
            let mut group = EventGroup {
                revision: Revision(revision),
                changes,
                ..blank.clone()
            };
            group.chain = chained(&self.chain, &group, &mut self.scratch);
            self.chain = group.chain;
            self.revision = group.revision;
            groups.push(group);
        }
        groups
    }

    /// The changes that create all rows but the recovery, each after those that it refers to.
    fn creations(&self) -> impl Iterator<Item = Change> {
        // A snapshot has a large vSwitch in several records.
        let vswitches = self.vswitches().cloned().map(Record::VSwitch);
        let others = self
            .records()
            .filter(|record| !matches!(record, Record::VSwitch(_) | Record::Recovery(_)));
        vswitches.chain(others).filter_map(Change::of_record)
    }
}

/// Removals come first, from the last row to the first, so that no name or address is in use twice in between.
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

/// Whether the row keeps its place in all indexes.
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
