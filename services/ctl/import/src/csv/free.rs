//! Detects the rows for free addresses in an imported sheet, so that they are not reserved. Many
//! sheets have a row for every address of a subnet, and leave the other cells of a free address
//! empty.

use std::collections::BTreeMap;
use std::net::IpAddr;

use berth_address::{AddressRange, parse};
use berth_proto::v1::{self, RowAction};

use super::entry::{Entry, skipped};
use super::mentions::listing;
use super::prefixes::{Rows, existing_spans, spans};
use crate::report::csv::ObjectKind;

/// The reason that is shown for a skipped row which contains only a free address.
const FREE_ROW: &str = "it has nothing but an address, which stays free";

/// The number of addresses that a sheet may omit and still count as listing a whole subnet. This
/// allows for the network, gateway and broadcast addresses.
const UNLISTED_MAX: u128 = 3;

/// A summary of the address rows in one imported file.
#[derive(Default)]
struct Table {
    /// The index and address of each row that contains nothing but an address.
    bare: Vec<(usize, AddressRange)>,
    /// The first address of each row. These are used to check whether the file lists a whole
    /// subnet.
    listed: Vec<IpAddr>,
    /// True if at least one row says who uses its address. If no row does, the file is a plain list
    /// of addresses, and we assume that all of them are in use.
    has_host: bool,
}

/// Skips the rows that contain nothing but an address, so that those addresses stay free. We only
/// do this if the file lists the address's whole subnet, or if `are_bare_rows_free` is true.
/// Otherwise such rows become reservations.
///
/// Returns notes that tell the user how these rows were treated.
pub(super) fn skip(
    rows: &mut Rows,
    existing: &[v1::VSwitch],
    are_bare_rows_free: bool,
) -> Vec<String> {
    let mut tables: BTreeMap<String, Table> = BTreeMap::new();
    let mut subnets = Vec::from_iter(existing.iter().flat_map(existing_spans));
    for (place, (row, entry)) in rows.iter().enumerate() {
        subnets.extend(entry.iter().filter_map(Entry::settings).flat_map(spans));
        let table = tables.entry(row.file.clone()).or_default();
        let Some(Entry::Reservation(reservation)) = entry else {
            table.listed.extend(parse::address(&row.name).ok());
            continue;
        };
        if !reservation.is_exported_as_used {
            table.listed.push(reservation.range.first);
        }
        if reservation.is_bare
            && reservation.request.owner.is_empty()
            && reservation.request.comment.is_empty()
        {
            table.bare.push((place, reservation.range));
        } else {
            table.has_host = true;
        }
    }
    tables.retain(|_, table| table.has_host || are_bare_rows_free);
    let mut notes = Vec::new();
    for (file, table) in tables {
        let whole = whole_subnets(table.listed, &subnets);
        let is_free = |(_, range): &(usize, AddressRange)| {
            are_bare_rows_free || whole.iter().any(|subnet| subnet.overlaps(range))
        };
        let (free, reserved): (Vec<_>, Vec<_>) = table.bare.into_iter().partition(is_free);
        for (place, range) in &free {
            let (row, entry) = &mut rows[*place];
            row.decide(RowAction::Skip, FREE_ROW.into());
            row.is_free = true;
            *entry = Some(skipped(
                ObjectKind::Reservation,
                range.to_string(),
                FREE_ROW.into(),
            ));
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
                "{file}: {} rows have nothing but an address, and count as hosts: {}. If they are free, add --skip-bare-rows",
                reserved.len(),
                listing(reserved.into_iter().map(|(_, range)| range).collect())
            ));
        }
    }
    notes
}

/// Returns those `subnets` for which `listed` contains (almost) every address.
fn whole_subnets(mut listed: Vec<IpAddr>, subnets: &[AddressRange]) -> Vec<AddressRange> {
    listed.sort_unstable();
    listed.dedup();
    let is_whole = |subnet: &&AddressRange| {
        let count = listed.partition_point(|address| *address <= subnet.last)
            - listed.partition_point(|address| *address < subnet.first);
        count > 1 && count as u128 + UNLISTED_MAX >= subnet.size()
    };
    subnets.iter().filter(is_whole).copied().collect()
}
