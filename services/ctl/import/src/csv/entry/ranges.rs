//! Reads the address ranges of a row. A range may be in one cell, or have its end or its size in a
//! further column.

use berth_address::{AddressRange, number, parse};

use super::super::columns::{Column, Heading, OpenStart};
use super::Cells;

/// The cells that describe one range.
struct Written<'a> {
    heading: &'a Heading,
    first: &'a str,
    last: Option<&'a str>,
    size: Option<(&'a Heading, &'a str)>,
}

/// Takes the ranges that start in the columns for `column`. An end or a size belongs to the nearest
/// such column on its left, or else to the first one.
pub(super) fn take(cells: &mut Cells, column: Column) -> Result<Vec<AddressRange>, String> {
    let mut all = Vec::new();
    let mut limits = Vec::new();
    for &(heading, cell) in &cells.left {
        if heading.column == column {
            all.push(Written {
                heading,
                first: cell,
                last: None,
                size: None,
            });
        } else if matches!(heading.column, Column::Last | Column::Size) {
            limits.push((all.len().saturating_sub(1), heading, cell));
        }
    }
    for (place, heading, cell) in limits {
        let Some(written) = all.get_mut(place) else {
            return Err(format!(
                "the column {:.64} ends a range that has no start; fill in its first address",
                heading.text
            ));
        };
        if heading.column == Column::Size {
            written.size = Some((heading, cell));
        } else if let Some(other) = written.last.replace(cell).filter(|other| *other != cell) {
            return Err(format!(
                "a range has two ends, {other:.64} and {cell:.64}; correct one of them"
            ));
        }
    }
    for taken in [column, Column::Last, Column::Size] {
        cells.all(taken);
    }
    let mut ranges = Vec::new();
    for written in all {
        ranges.extend(written.ranges(cells)?);
    }
    Ok(ranges)
}

impl Written<'_> {
    fn ranges(&self, cells: &Cells) -> Result<Vec<AddressRange>, String> {
        let ranges = parse_ranges(self.first, self.last)?;
        let [range] = ranges[..] else {
            return Ok(ranges);
        };
        let is_single = range.size() == 1 && self.last.is_none();
        let Some((heading, text)) = self.size else {
            return match self.heading.open_start.filter(|_| is_single) {
                Some(OpenStart::InSizeColumn) => Err(format!(
                    "the range that starts at {range} has no size; fill it in, with 1 for a single address"
                )),
                Some(OpenStart::Unknown) => check_for_unread_size(cells).map(|()| ranges),
                None => Ok(ranges),
            };
        };
        // Beside a host's address, "Size" may be the size of the machine or of the subnet.
        let is_range_size = heading.is_mapped() || self.heading.names_a_start();
        match count(text) {
            Some(size) if size <= range.size() => Ok(ranges),
            None if !is_single || !is_range_size && !text.starts_with('/') => Ok(ranges),
            Some(size) if !is_single => Err(format!(
                "the range {range} has {} addresses, but its size is {size}; correct one of them",
                range.size()
            )),
            Some(size) if is_range_size => Ok(vec![with_size(range, size)?]),
            Some(_) => Err(unread_size(heading, text)),
            None => Err(format!(
                "the size \"{text:.64}\" is not a number of addresses; write it like 50"
            )),
        }
    }
}

/// Fails if a number in a column that is not imported could be the size of the row's range, or the
/// last part of its end.
fn check_for_unread_size(cells: &Cells) -> Result<(), String> {
    let mut unread = cells.left.iter().filter(|(heading, _)| heading.is_unread());
    // If an address in such a column could be the end, the module `unread` gives the advice.
    let is_end = |(heading, cell): &(&Heading, &str)| {
        !heading.names_a_gateway() && parse::address(cell).is_ok()
    };
    if unread.clone().any(is_end) {
        return Ok(());
    }
    let found = unread.rfind(|(heading, cell)| {
        !heading.names_an_identifier() && count(cell).is_some_and(|size| size > 1)
    });
    found.map_or(Ok(()), |(heading, cell)| Err(unread_size(heading, cell)))
}

fn unread_size(heading: &Heading, text: &str) -> String {
    let field = if heading.names_an_end() {
        "end"
    } else {
        "size"
    };
    format!(
        "the column {:.64} has {text:.64}, which may be the {field} of a range; {}, or write ignore instead of {field} if the row has one address",
        heading.text,
        heading.mapping_advice(field)
    )
}

/// Parses a number of addresses, such as `50`, `50.0` or `1,024`.
fn count(text: &str) -> Option<u128> {
    let whole = text.strip_suffix(".0").or(text.strip_suffix(".00"));
    let mut groups = whole.unwrap_or(text).split([',', '.', ' ', '\'']);
    let mut digits = groups.next()?.to_owned();
    for group in groups {
        digits += Some(group).filter(|group| group.len() == 3)?;
    }
    digits.parse().ok().filter(|size| *size > 0)
}

fn with_size(start: AddressRange, size: u128) -> Result<AddressRange, String> {
    let first = number(start.first);
    let range = first
        .checked_add(size - 1)
        .map(|last| AddressRange::from_numbers(first, last));
    range
        .filter(|range| range.first.is_ipv4() == range.last.is_ipv4())
        .ok_or_else(|| format!("the size {size} is too large for {start}; correct it"))
}

/// Parses a cell with a list of ranges, or with the start of a range that ends at `last`.
fn parse_ranges(first: &str, last: Option<&str>) -> Result<Vec<AddressRange>, String> {
    if let Some(last) = last {
        return Ok(vec![between(first, last)?]);
    }
    let items = first.split([',', ';']).map(str::trim);
    let items = Vec::from_iter(items.filter(|item| !item.is_empty()));
    if items.len() > 1 {
        return items.into_iter().map(parse_range).collect();
    }
    Ok(vec![parse_range(items.first().unwrap_or(&first))?])
}

/// Parses an address, a range or a CIDR. An address may have its subnet's prefix length attached,
/// as in NetBox exports.
fn parse_range(text: &str) -> Result<AddressRange, String> {
    if let Some((first, last)) = text.split_once('-') {
        return between(first, last);
    }
    match parse::address(text) {
        Ok(first) => Ok(AddressRange { first, last: first }),
        Err(_) => only_range(text),
    }
}

fn between(first: &str, last: &str) -> Result<AddressRange, String> {
    // Remove the prefix length from both ends. Otherwise a start such as 10.0.3.0/24 would be read
    // as a whole network.
    let [first, last] = [first, last].map(|end| {
        parse::network(end).map_or_else(|_| end.to_owned(), |net| net.addr().to_string())
    });
    only_range(&format!("{first}-{last}"))
}

fn only_range(text: &str) -> Result<AddressRange, String> {
    match parse::ranges(text).map_err(|why| why.to_string())?[..] {
        [range] => Ok(range),
        _ => Err(format!(
            "\"{text:.64}\" contains several ranges; put each in its own row"
        )),
    }
}
