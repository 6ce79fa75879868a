//! Keeps a compact in-memory log of the changes to vSwitches that the history has recorded.
//!
//! Queries need to know which addresses a vSwitch had reserved at a past time. Reading that from
//! the stored events is impractical:
//! - The history's index cannot find a reservation by its address.
//! - An event in the new format contains only the reservations that changed.
//! - An event in the old format contains all reservations, but is slow to decode.
//!
//! So we start from the vSwitch's current row, and undo the changes in this log.

use berth_domain::address::{AddressRange, number};
use berth_domain::id::VSwitchId;
use berth_domain::row::{Reservation, VSwitch};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;

/// The rows of some vSwitches, by id.
pub type VSwitches = BTreeMap<VSwitchId, Arc<VSwitch>>;

/// The changes to each vSwitch, oldest first.
#[derive(Debug, Default)]
pub(super) struct VSwitchLog(BTreeMap<VSwitchId, Vec<Edit>>);

/// One change to a vSwitch, with the data that is needed to undo it.
#[derive(Debug)]
struct Edit {
    revision: u64,
    /// The vSwitch's row before the change, with its reservations left out. `None` if the change
    /// created the vSwitch.
    settings_before: Option<Arc<VSwitch>>,
    removed: Vec<Reservation>,
    added: Vec<AddressRange>,
}

/// Returns the reservations that `row` has and `other` lacks. `None` stands for a vSwitch that does
/// not exist.
pub(super) fn reserved_only_in<'a>(
    row: Option<&'a VSwitch>,
    other: Option<&'a VSwitch>,
) -> Vec<&'a Reservation> {
    match (row, other) {
        (Some(row), Some(other)) => row.reservations_missing_from(other).collect(),
        (Some(row), None) => row.reservations().iter().collect(),
        (None, _) => Vec::new(),
    }
}

impl VSwitchLog {
    /// Appends a change of the vSwitch `id` to the log. `before` and `after` can contain either all
    /// of the vSwitch's reservations, or only those that changed.
    pub(super) fn push(
        &mut self,
        revision: u64,
        id: VSwitchId,
        before: Option<&VSwitch>,
        after: Option<&VSwitch>,
    ) {
        let edits = self.0.entry(id).or_default();
        let settings = before.map(|row| Arc::new(row.with_only_reservations(Vec::new())));
        // Most changes concern only reservations, so they can share one copy of the settings.
        let previous = edits.last().map(|edit| edit.settings_before.clone());
        let shared = previous.filter(|previous| *previous == settings);
        let removed = reserved_only_in(before, after);
        let added = reserved_only_in(after, before);
        edits.push(Edit {
            revision,
            settings_before: shared.unwrap_or(settings),
            removed: removed.into_iter().cloned().collect(),
            added: added.iter().map(|reservation| reservation.range).collect(),
        });
    }

    /// Drops the changes before the revision `floor`.
    pub(super) fn drop_before(&mut self, floor: u64) {
        self.0.retain(|_, edits| {
            edits.retain(|edit| edit.revision >= floor);
            !edits.is_empty()
        });
    }

    /// Returns the revisions that changed a reservation of `address`, in ascending order.
    pub(super) fn reservation_revisions(&self, address: IpAddr) -> Vec<u64> {
        let concerns_address = |edit: &&Edit| {
            let removed = edit.removed.iter().map(|reservation| &reservation.range);
            let mut ranges = removed.chain(&edit.added);
            ranges.any(|range| range.contains(address))
        };
        let edits = self.0.values().flatten().filter(concerns_address);
        let mut revisions = Vec::from_iter(edits.map(|edit| edit.revision));
        revisions.sort_unstable();
        revisions.dedup();
        revisions
    }

    /// Rolls `rows` back to an earlier state, by undoing the changes made in `revisions`.
    ///
    /// To save work, only the parts that overlap `addresses` are rebuilt. If a vSwitch has changed
    /// and lies outside `addresses`, it is removed from `rows`. If it has changed and overlaps
    /// `addresses`, it keeps only the reservations that overlap `addresses`.
    pub(super) fn undo(
        &self,
        revisions: &RangeInclusive<u64>,
        addresses: &RangeInclusive<u128>,
        rows: &mut VSwitches,
    ) {
        let overlaps = |first, last| first <= *addresses.end() && last >= *addresses.start();
        let is_asked = |reservation: &&Reservation| {
            overlaps(
                number(reservation.range.first),
                number(reservation.range.last),
            )
        };
        for (id, edits) in &self.0 {
            let start = edits.partition_point(|edit| edit.revision < *revisions.start());
            let end = edits.partition_point(|edit| edit.revision <= *revisions.end());
            let Some(edits @ [oldest, ..]) = edits.get(start..end) else {
                continue;
            };
            let current = rows.remove(id);
            let Some(settings) = &oldest.settings_before else {
                continue;
            };
            let mut spans = settings.subnets().map(|subnet| subnet.span());
            if !spans.any(|(first, last)| overlaps(first, last)) {
                continue;
            }
            let mut reservations = BTreeMap::new();
            let current = current.iter().flat_map(|row| row.reservations());
            reservations.extend(current.filter(is_asked).map(|row| (row.range, row)));
            for edit in edits.iter().rev() {
                for range in &edit.added {
                    reservations.remove(range);
                }
                let removed = edit.removed.iter().filter(is_asked);
                reservations.extend(removed.map(|row| (row.range, row)));
            }
            let reservations = reservations.into_values().cloned().collect();
            rows.insert(*id, Arc::new(settings.with_only_reservations(reservations)));
        }
    }
}
