//! Words the refusal of a file whose header is not recognized.

use berth_address::parse;

use super::columns::{Column, Heading};
use super::text::Unreadable;

/// Returns the error for a file without a known header. `heads` has the file's first rows, split at
/// each possible separator.
pub(super) fn no_header(heads: &[(u8, Vec<Vec<String>>)]) -> Unreadable {
    let suggestions = heads.iter().filter_map(|(_, rows)| suggestion(rows));
    let remedy = match suggestions.max_by_key(|(width, _)| *width) {
        Some((_, advice)) => advice,
        None => "give that column the header \"address\", \"range\", \"cidr\" or \"pod\", or map its header with --column 'HEADER=address'".into(),
    };
    Unreadable::new(
        "has no header with a column for addresses, subnets or pods",
        format!("{remedy}; see `berthctl import csv --help`"),
    )
}

/// Suggests a `--column` option for the first column that has an address or a CIDR. Returns the
/// table's width and the advice. If further columns matter, the next run names them.
fn suggestion(rows: &[Vec<String>]) -> Option<(usize, String)> {
    let is_address = |cell: &str| parse::address(cell).is_ok() || parse::ranges(cell).is_ok();
    rows.windows(2).find_map(|pair| {
        let columns = pair[0].iter().zip(&pair[1]).filter(|(header, cell)| {
            (1..=100).contains(&header.len())
                && !is_address(header)
                && is_address(cell)
                && !cell.starts_with("255.")
        });
        let (heading, cell) = columns
            .map(|(header, cell)| (Heading::of(Column::Unknown, header), cell))
            .min_by_key(|(heading, _)| heading.names_a_gateway() || heading.names_an_end())?;
        let advice = if parse::address(cell).is_err() && parse::network(cell).is_ok() {
            format!(
                "if pods are to use these subnets, {}; write address instead of cidr to keep pods out of them",
                heading.mapping_advice("cidr")
            )
        } else {
            heading.mapping_advice("address")
        };
        Some((pair[0].len(), advice))
    })
}
