//! Splits a vSwitch with many reservations into several snapshot records, so that each record fits
//! into a chunk. The first record has the vSwitch's settings. The others add more reservations,
//! excluded ranges or networks to it. This applies from cluster version 6 on.

use super::Record;
use crate::ledger::Ledger;
use crate::legacy;
use crate::row::{Notes, VSwitch};
use std::sync::Arc;

/// The maximum number of reservations in one record. Even with the longest texts, the record then
/// stays below a chunk's 60 KiB.
const RESERVATIONS_MAX: usize = 32;
/// The maximum number of excluded ranges in each record of a split vSwitch, so that the record fits
/// into a snapshot chunk.
const EXCLUDED_MAX: usize = 256;

pub(super) fn records(ledger: &Ledger) -> Vec<Record> {
    let rows = ledger.vswitches().flat_map(|row| {
        let is_large = row.reservations().len() > RESERVATIONS_MAX || !row.networks().is_empty();
        if is_large && !legacy::never_splits_vswitch_records(ledger) {
            parts(row)
        } else {
            vec![row.clone()]
        }
    });
    rows.map(Record::VSwitch).collect()
}

fn parts(row: &VSwitch) -> Vec<Arc<VSwitch>> {
    let mut bare = row.clone();
    let mut notes = bare.notes.take().unwrap_or_default();
    let excluded = std::mem::take(&mut bare.excluded);
    let reservations = std::mem::take(&mut notes.reservations);
    let networks = std::mem::take(&mut notes.networks);
    let mut excluded = excluded.chunks(EXCLUDED_MAX);
    let mut reservations = reservations.chunks(RESERVATIONS_MAX);
    let part = |_| {
        let notes = Notes {
            reservations: reservations.next().unwrap_or_default().to_vec(),
            ..std::mem::take(&mut notes)
        };
        Arc::new(VSwitch {
            excluded: excluded.next().unwrap_or_default().to_vec(),
            notes: Some(notes),
            ..bare.clone()
        })
    };
    let count = row
        .reservations()
        .len()
        .div_ceil(RESERVATIONS_MAX)
        .max(row.excluded.len().div_ceil(EXCLUDED_MAX));
    let of_network = |network| {
        let notes = Notes {
            networks: vec![network],
            ..Notes::default()
        };
        Arc::new(VSwitch {
            notes: Some(notes),
            ..bare.clone()
        })
    };
    let parts = (0..count.max(1)).map(part);
    parts.chain(networks.into_iter().map(of_network)).collect()
}

/// Merges the next record of a split vSwitch into the row that has been loaded so far.
pub(super) fn merge_part(known: &VSwitch, part: &VSwitch) -> VSwitch {
    let mut row = known.clone();
    row.excluded.extend_from_slice(&part.excluded);
    let notes = row.notes.get_or_insert_default();
    notes.reservations.extend_from_slice(part.reservations());
    notes.networks.extend_from_slice(part.networks());
    row
}
