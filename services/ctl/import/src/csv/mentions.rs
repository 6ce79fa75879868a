//! Finds the addresses that appear in any cell of a sheet. If the import does not reserve such an
//! address, a pod could get it, so this module warns the user.

use std::collections::BTreeMap;
use std::rc::Rc;

use berth_address::{AddressRange, merge, parse, without};
use berth_proto::v1::{self, RowAction};

use super::entry::Entry;
use super::prefixes::{Rows, existing_spans, span, spans};
use crate::report::csv::ObjectKind;
use berthctl_common::addresses;

/// The maximum number of addresses that are collected from the cells. It is more than the number of
/// rows that fit into one import.
pub(super) const MENTIONS_MAX: usize = 500_000;
/// The tolerance for deciding that a range in a cell just describes a whole subnet. The range may
/// be shorter than the subnet by this many addresses. Such a range causes no warning.
const SUBNET_SLACK: u128 = 4;

/// An address or range that was found in a cell of an imported sheet.
pub(super) struct Mention {
    pub row: usize,
    /// The index of the cell's column, or `None` if the cell is outside the table, as in a title or
    /// a comment.
    pub column: Option<usize>,
    pub range: AddressRange,
}

/// Maps each address or range found in the imported files to its first occurrence: a description
/// such as `plan.csv, column "iLO IP"`, and the row number.
#[derive(Default)]
pub(super) struct Mentions {
    all: BTreeMap<AddressRange, (Rc<str>, usize)>,
    is_cut: bool,
}

/// Returns all addresses and ranges that appear in a cell's text.
pub(super) fn in_cell(cell: &str) -> Vec<AddressRange> {
    let mut ranges = Vec::new();
    if !cell.contains(['.', ':']) {
        return ranges;
    }
    let text = cell
        .replace(['–', '—', '~'], "-")
        .replace(" - ", "-")
        .replace(" to ", "-");
    for word in
        text.split(|letter: char| !letter.is_ascii_alphanumeric() && !".:/-".contains(letter))
    {
        let range = word.trim_matches(['.', '-']);
        match parse::ranges(range)
            .ok()
            .filter(|_| range.contains(['-', '/']))
        {
            Some(found) => ranges.extend(found),
            None => addresses::scan(word.as_bytes(), |first| {
                ranges.push(AddressRange { first, last: first })
            }),
        }
    }
    ranges
}

impl Mentions {
    pub fn add(&mut self, range: AddressRange, row: usize, place: impl FnOnce() -> Rc<str>) {
        self.is_cut |= self.all.len() >= MENTIONS_MAX;
        if !self.is_cut {
            self.all.entry(range).or_insert_with(|| (place(), row));
        }
    }

    /// Returns two kinds of warnings:
    /// - one for each column or file that contains addresses which the import does not reserve
    /// - one for each new subnet that has no address left for pods
    pub fn warnings(&self, rows: &Rows, available: &Available) -> Vec<String> {
        // Give no warnings if any row was refused. Nothing is imported in that case, and the
        // refused rows' addresses would wrongly appear to be unreserved.
        if has_refusal(rows) {
            return Vec::new();
        }
        let mut by_place: BTreeMap<&str, (usize, Vec<AddressRange>)> = BTreeMap::new();
        for (range, (place, row)) in &self.all {
            let subnet = available.subnet_around(*range);
            if subnet.is_some_and(|subnet| !is_whole_subnet(*range, subnet)) {
                let left = available.parts_of(*range);
                if !left.is_empty() {
                    let (first_row, ranges) = by_place.entry(place).or_insert((*row, Vec::new()));
                    *first_row = (*first_row).min(*row);
                    ranges.extend(left);
                }
            }
        }
        let mut warnings = Vec::from_iter(by_place.into_iter().map(|(place, (row, ranges))| {
            format!(
                "{place} has addresses that no row reserves, so pods can get them: {} (first in row {row}). If hosts have them, give each a \
                 row of its own",
                listing(ranges)
            )
        }));
        let full =
            new_subnets(rows).filter(|subnet| without(vec![*subnet], &available.kept).is_empty());
        warnings.extend(full.map(|subnet| {
            format!(
                "no address of the subnet {subnet} is left for pods; give free rows the status free"
            )
        }));
        warnings.extend(self.is_cut.then(|| {
            format!("only the first {MENTIONS_MAX} addresses in the cells were compared with the reservations; import a part with --within")
        }));
        warnings
    }
}

/// The addresses that pods can get after the import.
pub(super) struct Available {
    /// The existing and the new subnets, sorted.
    subnets: Vec<AddressRange>,
    /// The addresses in `subnets` that pods cannot get.
    kept: Vec<AddressRange>,
    /// The `kept` addresses, and those that a row declares as free.
    listed: Vec<AddressRange>,
}

impl Available {
    pub fn new(rows: &Rows, existing: &[v1::VSwitch]) -> Self {
        let old = existing.iter().flat_map(existing_spans);
        let subnets = sorted(old.chain(new_subnets(rows)));
        let kept = unavailable_to_pods(rows, existing, &subnets);
        let listed = merge(kept.iter().copied().chain(skipped(rows)).collect());
        Self {
            subnets,
            kept,
            listed,
        }
    }

    /// Returns the subnet that contains all of `range`.
    pub fn subnet_around(&self, range: AddressRange) -> Option<AddressRange> {
        let subnet = self.overlapping(range).next()?;
        (subnet.contains(range.first) && subnet.contains(range.last)).then_some(subnet)
    }

    /// Returns the parts of `range` that pods can get, although no row declares them as free.
    pub fn parts_of(&self, range: AddressRange) -> Vec<AddressRange> {
        let parts = self.overlapping(range).map(|subnet| AddressRange {
            first: range.first.max(subnet.first),
            last: range.last.min(subnet.last),
        });
        let from = self
            .listed
            .partition_point(|known| known.last < range.first);
        let count = self.listed[from..].partition_point(|known| known.first <= range.last);
        without(parts.collect(), &self.listed[from..from + count])
    }

    fn overlapping(&self, range: AddressRange) -> impl Iterator<Item = AddressRange> {
        let from = self
            .subnets
            .partition_point(|subnet| subnet.last < range.first);
        let later = self.subnets[from..].iter().copied();
        later.take_while(move |subnet| subnet.overlaps(&range))
    }
}

/// Returns true if `range` just describes the `subnet` that contains it.
pub(super) fn is_whole_subnet(range: AddressRange, subnet: AddressRange) -> bool {
    range.size() > 1 && range.size().saturating_add(SUBNET_SLACK) >= subnet.size()
}

pub(super) fn has_refusal(rows: &Rows) -> bool {
    rows.iter().any(|(row, _)| row.action == RowAction::Refuse)
}

fn new_subnets(rows: &Rows) -> impl Iterator<Item = AddressRange> {
    entries(rows).filter_map(Entry::settings).flat_map(spans)
}

/// Formats `ranges` as a comma-separated list, merging adjacent ones.
pub(super) fn listing(ranges: Vec<AddressRange>) -> String {
    Vec::from_iter(merge(ranges).iter().map(ToString::to_string)).join(", ")
}

fn entries(rows: &Rows) -> impl Iterator<Item = &Entry> {
    rows.iter().filter_map(|(_, entry)| entry.as_ref())
}

/// Sorts the subnets and removes duplicates. Adjacent subnets are not merged.
fn sorted(subnets: impl Iterator<Item = AddressRange>) -> Vec<AddressRange> {
    let mut subnets = Vec::from_iter(subnets);
    subnets.sort_unstable();
    subnets.dedup();
    subnets
}

/// Returns the ranges of the reservation rows that were skipped. They need no warning, because the
/// report already lists them.
fn skipped(rows: &Rows) -> impl Iterator<Item = AddressRange> {
    let skipped = rows.iter().filter(|(row, _)| {
        row.kind == ObjectKind::Reservation && row.action != RowAction::Unchecked
    });
    skipped.filter_map(|(row, _)| span(&row.name))
}

/// Returns the addresses that pods cannot get after the import:
/// - each subnet's network, broadcast and gateway addresses, and its exclusions
/// - all reservations
/// - the addresses of the imported claims
fn unavailable_to_pods(
    rows: &Rows,
    existing: &[v1::VSwitch],
    subnets: &[AddressRange],
) -> Vec<AddressRange> {
    let mut texts: Vec<&String> = Vec::new();
    let mut kept = Vec::new();
    for subnet in existing {
        texts.extend(
            [&subnet.ipv4_gateway, &subnet.ipv6_gateway]
                .into_iter()
                .chain(&subnet.exclusions),
        );
        texts.extend(
            subnet
                .reservations
                .iter()
                .map(|reservation| &reservation.range),
        );
    }
    for entry in entries(rows) {
        match entry {
            Entry::Reservation(reservation) => kept.push(reservation.range),
            Entry::Claim { request, .. } => texts.extend(&request.addresses),
            _ => {}
        }
        if let Some(new) = entry.settings() {
            texts.extend(&new.exclusions);
            for (cidr, gateway) in [
                (&new.ipv4_cidr, &new.ipv4_gateway),
                (&new.ipv6_cidr, &new.ipv6_gateway),
            ] {
                texts.push(gateway);
                // If no gateway is given, the servers use the subnet's first host address as the
                // gateway.
                let first = span(cidr)
                    .filter(|_| gateway.is_empty())
                    .map(|subnet| berth_address::number(subnet.first) + 1);
                kept.extend(first.map(|first| AddressRange::from_numbers(first, first)));
            }
        }
    }
    for subnet in subnets {
        let ends = [subnet.first]
            .into_iter()
            .chain(subnet.last.is_ipv4().then_some(subnet.last));
        kept.extend(ends.map(|first| AddressRange { first, last: first }));
    }
    merge(
        kept.into_iter()
            .chain(texts.into_iter().flat_map(|text| in_cell(text)))
            .collect(),
    )
}
