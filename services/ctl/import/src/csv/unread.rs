//! Finds the addresses in columns that the import does not read.
//!
//! Such a column may list further hosts, the ends of ranges, or a subnet's DHCP pool. If pods could
//! get one of its addresses, the import is refused, with a fitting `--column` option.

use std::collections::{BTreeMap, HashSet};
use std::net::IpAddr;

use berth_address::{AddressRange, merge, parse};
use berth_proto::v1::RowAction;

use super::columns::{Column, Heading};
use super::entry::Entry;
use super::mentions::{self, Available, MENTIONS_MAX, is_whole_subnet, listing};
use super::prefixes::Rows;
use crate::report::csv::{ObjectKind, Row};

/// If only the values suggest that two columns form a range, it may have at most this many
/// addresses.
const GUESSED_RANGE_SIZE_MAX: u128 = 1 << 16;
/// The number of addresses or ranges that a refusal lists.
const LISTED_MAX: usize = 5;

/// The addresses in the unread columns of one table, by column index.
#[derive(Default)]
pub(super) struct Sightings {
    columns: BTreeMap<usize, Vec<Sighting>>,
    count: usize,
}

/// An address or range in an unread cell.
struct Sighting {
    row: usize,
    range: AddressRange,
    /// The nearest column on the left that has a single address, and that address.
    start: Option<(usize, IpAddr)>,
    /// The field as which the import could read this cell, or `None` if no field fits.
    field: Option<Column>,
}

/// An unread column with addresses that no pod may get before the user has decided about them.
pub(super) struct UnreadColumn {
    heading: String,
    advice: String,
    /// Each address or range, with its row number.
    ranges: Vec<(usize, AddressRange)>,
    /// True if the ranges are those that the rows reserve. Otherwise a range that spans a whole
    /// subnet only describes that subnet.
    is_reserved_range: bool,
}

impl Sightings {
    /// Records the addresses in the unread cells of a row. `entries` is what the row describes.
    pub fn add(&mut self, row: usize, header: &[Heading], cells: &[String], entries: &[Entry]) {
        let mut start = None;
        for (index, (heading, cell)) in header.iter().zip(cells).enumerate() {
            if !cell.contains(['.', ':']) || cell.starts_with("255.") {
                continue;
            }
            let single = parse::address(cell).ok();
            if heading.is_unread() {
                let ranges = single.map_or_else(
                    || mentions::in_cell(cell),
                    |first| vec![AddressRange { first, last: first }],
                );
                let is_plain = single.is_some() || parse::ranges(cell).is_ok();
                for range in ranges.into_iter().take(MENTIONS_MAX - self.count) {
                    self.count += 1;
                    self.columns.entry(index).or_default().push(Sighting {
                        row,
                        range,
                        start: start.filter(|_| single.is_some()),
                        field: field_for(range, entries).filter(|_| is_plain),
                    });
                }
            }
            if heading.is_unread() || matches!(heading.column, Column::Address | Column::Exclusions)
            {
                start = single.map(|address| (index, address));
            }
        }
    }

    /// Decides what each column probably contains, and words the advice for it.
    pub fn into_columns(self, header: &[Heading]) -> Vec<UnreadColumn> {
        let mut starts = HashSet::new();
        let mut columns = Vec::new();
        // Go from right to left, so that a column with ends is seen before its column with starts.
        for (index, sightings) in self.columns.iter().rev() {
            if starts.contains(index) {
                continue;
            }
            let heading = &header[*index];
            let field = sightings[0]
                .field
                .filter(|field| sightings.iter().all(|other| other.field == Some(*field)));
            let mut column = UnreadColumn {
                heading: format!("{:.64}", heading.text),
                advice: advice(header, heading, sightings, field),
                ranges: Vec::from_iter(sightings.iter().map(|found| (found.row, found.range))),
                is_reserved_range: false,
            };
            if let Some((start, ranges)) = as_ends(header, heading, sightings) {
                let start_heading = &header[start];
                // The column of starts needs no check of its own if every start has an end.
                if self
                    .columns
                    .get(&start)
                    .is_some_and(|all| all.len() == ranges.len())
                {
                    starts.insert(start);
                }
                column.ranges = ranges;
                column.is_reserved_range = !start_heading.is_unread();
                if let Some(field) = field {
                    column.advice = advice_for_ends(start_heading, heading, field);
                }
            }
            columns.push(column);
        }
        columns.reverse();
        columns
    }
}

/// Returns the field as which `range` could be read in a row that describes `entries`.
fn field_for(range: AddressRange, entries: &[Entry]) -> Option<Column> {
    let entry = entries.last()?;
    match entry {
        Entry::Reservation(_) => Some(Column::Address),
        Entry::Skipped { prefixes, .. } if prefixes.is_empty() => None,
        Entry::Subnet { .. } | Entry::Skipped { .. } => {
            let is_inside = entry.prefixes().iter().any(|span| span.overlaps(&range));
            is_inside.then_some(Column::Exclusions)
        }
        Entry::Claim { .. } | Entry::Implied(..) => None,
    }
}

/// If the column seems to hold the ends of ranges, returns the index of the column with their
/// starts, and the ranges.
fn as_ends(
    header: &[Heading],
    heading: &Heading,
    sightings: &[Sighting],
) -> Option<(usize, Vec<(usize, AddressRange)>)> {
    let (start, _) = sightings.iter().find_map(|sighting| sighting.start)?;
    let range = |sighting: &Sighting| {
        let (_, first) = sighting.start.filter(|(index, _)| *index == start)?;
        let last = sighting.range.last;
        let is_range = first.is_ipv4() == last.is_ipv4() && first <= last;
        is_range.then_some((sighting.row, AddressRange { first, last }))
    };
    if heading.names_an_end() {
        // One row with a mistake must not turn the other rows' ends into hosts.
        let ranges = sightings
            .iter()
            .map(|found| range(found).unwrap_or((found.row, found.range)));
        return Some((start, ranges.collect()));
    }
    let ranges: Vec<_> = sightings.iter().map(range).collect::<Option<_>>()?;
    // Without a hint in the header, rely on the values. Two columns of hosts' addresses give
    // "ranges" that overlap.
    let mut sorted = Vec::from_iter(ranges.iter().map(|(_, range)| *range));
    sorted.sort_unstable();
    let look_like_ranges = sorted.windows(2).all(|pair| pair[0].last < pair[1].first)
        && sorted
            .iter()
            .all(|range| range.size() <= GUESSED_RANGE_SIZE_MAX);
    let has_hosts = header.iter().any(|other| other.column == Column::Host);
    let start_heading = &header[start];
    let may_be_start = start_heading.names_a_start() || start_heading.is_mapped() && !has_hosts;
    (look_like_ranges && may_be_start && !heading.names_a_gateway()).then_some((start, ranges))
}

fn field_name(field: Column) -> &'static str {
    if field == Column::Exclusions {
        "exclude"
    } else {
        "address"
    }
}

fn advice_for_ends(start: &Heading, end: &Heading, field: Column) -> String {
    let field = field_name(field);
    let add_end = end.mapping_advice("end");
    if start.is_unread() {
        let add_start = start.mapping_advice(field);
        format!("they look like ranges, so {add_end}, and {add_start}")
    } else {
        format!(
            "its values look like the ends of ranges, so {add_end}; write {field} instead of end if they are further hosts"
        )
    }
}

fn advice(
    header: &[Heading],
    heading: &Heading,
    sightings: &[Sighting],
    field: Option<Column>,
) -> String {
    let mut seen = HashSet::new();
    let is_repeated = !sightings.iter().all(|found| seen.insert(found.range));
    let has_gateway = header.iter().any(|other| other.column == Column::Gateway);
    let is_gateway = heading.names_a_gateway()
        && !has_gateway
        && sightings.iter().all(|found| found.range.size() == 1);
    let field = match field {
        Some(Column::Exclusions) if is_gateway => "gateway",
        // An address that many rows share, such as a DNS server's, belongs to none of their owners.
        Some(field) if !is_repeated => field_name(field),
        _ if heading.is_infoblox => {
            return "give each address a row of the type fixedaddress or dhcprange, or empty those cells".into();
        }
        _ => {
            let ignore = heading.mapping_advice("ignore");
            return format!("give each address a row of its own; if pods may have them, {ignore}");
        }
    };
    format!(
        "to keep pods from them, {}; write ignore instead of {field} if pods may have them",
        heading.mapping_advice(field)
    )
}

impl UnreadColumn {
    /// Adds a refusal to `rows` if pods could get an address of this column of `file`.
    pub fn refuse_if_available(&self, file: &str, available: &Available, rows: &mut Rows) {
        let mut first_row = None;
        let mut exposed = Vec::new();
        for (row, range) in &self.ranges {
            let is_description = !self.is_reserved_range
                && available
                    .subnet_around(*range)
                    .is_none_or(|subnet| is_whole_subnet(*range, subnet));
            if !is_description {
                let parts = available.parts_of(*range);
                first_row = first_row.or((!parts.is_empty()).then_some(*row));
                exposed.extend(parts);
            }
        }
        let Some(number) = first_row else {
            return;
        };
        let mut exposed = merge(exposed);
        let more = if exposed.len() > LISTED_MAX {
            " and more"
        } else {
            ""
        };
        exposed.truncate(LISTED_MAX);
        let row = Row {
            file: file.to_owned(),
            row: number,
            kind: ObjectKind::Unknown,
            is_free: false,
            name: String::new(),
            action: RowAction::Refuse,
            cause: format!(
                "the column \"{}\" is not imported, so pods could get {}{more}; {}",
                self.heading,
                listing(exposed),
                self.advice
            ),
        };
        let is_earlier = |(other, _): &(Row, _)| other.file == file && other.row <= number;
        let place = rows.iter().rposition(is_earlier);
        rows.insert(place.map_or(0, |place| place + 1), (row, None));
    }
}
