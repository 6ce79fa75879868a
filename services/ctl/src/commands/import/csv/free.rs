//! Many sheets have a row for every address of a subnet, and a free one has nothing beside it. This leaves those to pods.

use std::collections::BTreeMap;

use berth_address::AddressRange;
use berth_proto::v1;

use super::entry::{Entry, skipped};
use super::mentions::listing;
use super::prefixes::{Rows, existing_spans, spans};
use crate::output::view::csv_import::FREE_ROW;

/// A file that has rows for this share of a subnet lists all its addresses, and not only those in use.
const WHOLE_PERCENT: u128 = 75;

/// The rows of one file with a single address.
#[derive(Default)]
struct Table {
    /// The places of those with nothing but the address.
    bare: Vec<(usize, AddressRange)>,
    /// The others say who has their address.
    used: Vec<AddressRange>,
}

/// Skips the free rows, and returns a note for each file that has any. With a default owner, only a list of a whole subnet has free rows.
pub(super) fn skip(
    rows: &mut Rows,
    existing: &[v1::VSwitch],
    has_default_owner: bool,
) -> Vec<String> {
    let mut tables: BTreeMap<String, Table> = BTreeMap::new();
    let mut subnets = Vec::from_iter(existing.iter().flat_map(existing_spans));
    for (place, (row, entry)) in rows.iter().enumerate() {
        subnets.extend(entry.iter().filter_map(Entry::settings).flat_map(spans));
        if let Some(Entry::Reservation(one)) = entry {
            let table = tables.entry(row.file.clone()).or_default();
            if one.is_bare && one.request.owner.is_empty() && one.request.comment.is_empty() {
                table.bare.push((place, one.range));
            } else {
                table.used.push(one.range);
            }
        }
    }
    let mut notes = Vec::new();
    for (file, table) in tables
        .into_iter()
        .filter(|(_, table)| !table.used.is_empty())
    {
        let whole = table.whole_subnets(&subnets);
        let is_free = |(_, range): &(usize, AddressRange)| {
            !has_default_owner || whole.iter().any(|subnet| subnet.overlaps(range))
        };
        let (free, reserved): (Vec<_>, Vec<_>) = table.bare.into_iter().partition(is_free);
        for (place, range) in &free {
            let (row, entry) = &mut rows[*place];
            row.decide("skip", FREE_ROW.into());
            *entry = Some(skipped("reservation", range.to_string(), FREE_ROW.into()));
        }
        if !free.is_empty() {
            notes.push(format!(
                "{file}: {} rows have nothing but an address, so these stay free for pods: {}. If a host has one, name it in that row",
                free.len(),
                listing(free.into_iter().map(|(_, range)| range).collect())
            ));
        }
        if !reserved.is_empty() {
            notes.push(format!(
                "{file}: {} rows have nothing but an address, and are reserved for --owner; omit that option to leave them free",
                reserved.len()
            ));
        }
    }
    notes
}

impl Table {
    /// The subnets whose addresses it lists one by one.
    fn whole_subnets(&self, subnets: &[AddressRange]) -> Vec<AddressRange> {
        let bare = self.bare.iter().map(|(_, range)| range);
        let mut listed = Vec::from_iter(bare.chain(&self.used).map(|range| range.first));
        listed.sort_unstable();
        let is_whole = |subnet: &&AddressRange| {
            let count = listed.partition_point(|one| *one <= subnet.last)
                - listed.partition_point(|one| *one < subnet.first);
            // The network's address, the gateway and the broadcast address may be missing.
            (count as u128 + 3) * 100 / WHOLE_PERCENT >= subnet.size()
        };
        subnets.iter().filter(is_whole).copied().collect()
    }
}
