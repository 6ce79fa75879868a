//! Implements `--within`, which imports only a part of the files. Rows are selected by address, so
//! that a subnet is never imported without its reservations.

use berth_address::{AddressRange, merge, parse, without};

use super::entry::Entry;
use crate::report::csv::ObjectKind;

/// The address ranges given with `--within`. If there are none, everything is imported.
#[derive(Default)]
pub(super) struct Within(Vec<AddressRange>);

impl Within {
    pub fn new(ranges: Vec<AddressRange>) -> Self {
        Self(merge(ranges))
    }

    /// Returns true if none of `ranges` overlaps the selected ranges. An empty `ranges` never
    /// counts as outside.
    fn is_outside(&self, ranges: &[AddressRange]) -> bool {
        let overlaps = |range| self.0.iter().any(|selected| selected.overlaps(range));
        !ranges.is_empty() && !ranges.iter().any(overlaps)
    }

    pub fn admits(&self, range: AddressRange) -> bool {
        self.0.is_empty() || !self.is_outside(&[range])
    }

    /// Returns those of a row's `entries` that lie within the ranges of `--within`.
    ///
    /// If the row could not be parsed, `entries` is an error. We then look for addresses in the
    /// row's `cells`. If it has some and all are outside the ranges, the row does not matter, and
    /// the error is dropped.
    pub fn select(
        &self,
        entries: Result<Vec<Entry>, String>,
        cells: &[String],
    ) -> Result<Vec<Entry>, String> {
        match entries {
            _ if self.0.is_empty() => entries,
            Ok(entries) => Ok(entries
                .into_iter()
                .filter_map(|entry| self.entry(entry))
                .collect()),
            Err(_) if self.is_outside(&addresses(cells)) => Ok(Vec::new()),
            refused => refused,
        }
    }

    fn entry(&self, entry: Entry) -> Option<Entry> {
        let ranges = match &entry {
            Entry::Reservation(inner) => vec![inner.range],
            Entry::Claim { request, .. } => addresses(&request.addresses),
            Entry::Skipped { name, prefixes, .. } if prefixes.is_empty() => {
                addresses(std::slice::from_ref(name))
            }
            _ => entry.prefixes(),
        };
        if self.is_outside(&ranges) {
            return None;
        }
        let is_cut = !without(ranges.clone(), &self.0).is_empty();
        match entry {
            Entry::Implied(..) if is_cut => None,
            Entry::Subnet { .. } if is_cut => Some(Entry::Skipped {
                kind: ObjectKind::Subnet,
                name: entry.label().1,
                cause: "--within has only a part of it".into(),
                prefixes: ranges,
                is_withheld: false,
            }),
            _ => Some(entry),
        }
    }
}

/// Returns the addresses and ranges in `cells`, ignoring netmasks.
fn addresses(cells: &[String]) -> Vec<AddressRange> {
    let ranges = |cell: &String| match parse::address(cell) {
        Ok(first) => vec![AddressRange { first, last: first }],
        Err(_) => parse::ranges(cell).unwrap_or_default(),
    };
    cells
        .iter()
        .filter(|cell| !cell.starts_with("255."))
        .flat_map(ranges)
        .collect()
}
