//! Converts an address row of an imported file to reservations.

use berth_address::{AddressRange, parse};
use berth_proto::v1;

use super::cells::Cells;
use super::date::until;
use super::implied::{self, InferredSubnet, Origin};
use super::{Entry, Reservation, Source, skipped};
use crate::csv::columns::Column;
use crate::csv::infoblox::Object;

/// The maximum number of addresses or ranges in one row. A limit is needed because each of them
/// gets a copy of the row's text.
const ADDRESSES_PER_ROW_MAX: usize = 256;

/// Words that mark an address as free when they appear as its status, host or comment.
const FREE_WORDS: [&str; 7] = [
    "free",
    "available",
    "unused",
    "unassigned",
    "vacant",
    "not in use",
    "not used",
];

/// Returns one reservation for each address or range in the row. If the row also gives their
/// subnet, that subnet is returned first.
pub(super) fn reservations(cells: &mut Cells) -> Result<Vec<Entry>, String> {
    let is_dns_record = cells.source == Source::Infoblox(Object::DnsRecord);
    let written = cells.peek(Column::Address).unwrap_or_default();
    let ranges = if is_dns_record {
        parse::ranges(&cells.all(Column::Address).join(",")).map_err(|why| why.to_string())?
    } else if cells.has(Column::Last) {
        vec![range(
            cells.one(Column::Address)?,
            cells.one(Column::Last)?,
        )?]
    } else {
        // Read all address columns, since a host may have a separate column for each of its
        // addresses.
        let all = cells.all(Column::Address).into_iter();
        all.map(|address| range(address, ""))
            .collect::<Result<_, _>>()?
    };
    if ranges.len() > ADDRESSES_PER_ROW_MAX {
        return Err(format!(
            "the row has more than {ADDRESSES_PER_ROW_MAX} addresses; split it"
        ));
    }
    let best = if ranges[0].size() == 1 {
        Origin::Column
    } else {
        Origin::Context
    };
    let (mut entries, is_link) = match implied::infer_subnet(cells, ranges[0], written, best) {
        InferredSubnet::Subnet(subnet) => (vec![subnet], false),
        InferredSubnet::Link => (Vec::new(), true),
        InferredSubnet::Unknown => (Vec::new(), false),
    };
    let status = cells.one(Column::Status)?.to_lowercase();
    let texts = [
        Column::Owner,
        Column::Host,
        Column::Name,
        Column::Description,
    ]
    .map(|column| cells.peek(column));
    let texts = Vec::from_iter(texts.into_iter().flatten().map(str::to_lowercase));
    let is_free = |text: &String| FREE_WORDS.contains(&text.as_str());
    let cause = if is_free(&status) {
        Some(format!("its status is {status}"))
    } else {
        texts
            .first()
            .filter(|_| texts.iter().all(is_free))
            .map(|text| format!("it is marked as {text}"))
    };
    if let Some(cause) = cause {
        entries.extend(
            ranges
                .iter()
                .map(|range| skipped("reservation", range.to_string(), cause.clone())),
        );
        return Ok(entries);
    }
    let is_exclusive = cells.has(Column::Owner) && !cells.has(Column::Tag) && !is_dns_record;
    let request = reservation(cells)?;
    // Ignore numbers in unrecognized columns, since they are usually just row numbers or VLAN IDs.
    let has_other_text = cells
        .left
        .iter()
        .any(|(heading, cell)| heading.column == Column::Unknown && cell.parse::<u32>().is_err());
    let is_bare = matches!(cells.source, Source::Other | Source::PhpIpam)
        && status.is_empty()
        && !has_other_text
        && request.until_wall_ms.is_none();
    entries.extend(ranges.into_iter().map(|range| {
        let request = v1::ImportReservationRequest {
            range: range.to_string(),
            ..request.clone()
        };
        Entry::Reservation(Reservation {
            request,
            range,
            is_exclusive,
            is_dns_record,
            is_link,
            is_bare: is_bare && range.size() == 1,
            is_exported_as_used: cells.source == Source::PhpIpam,
        })
    }));
    Ok(entries)
}

/// Builds a reservation from the row's owner, comment, vSwitch and end date. The caller fills in
/// the range.
fn reservation(cells: &mut Cells) -> Result<v1::ImportReservationRequest, String> {
    let mut hosts = cells.all(Column::Host);
    hosts.extend(cells.all(Column::Name));
    let owner = cells
        .first(Column::Owner)
        .or_else(|| cells.first(Column::Tenant))
        .or_else(|| (!hosts.is_empty()).then(|| hosts.remove(0)));
    hosts.extend(cells.all(Column::Description));
    Ok(v1::ImportReservationRequest {
        row: 0,
        range: String::new(),
        vswitch: cells.vswitch()?,
        owner: owner.unwrap_or_default().to_owned(),
        comment: hosts.join("; "),
        until_wall_ms: until(cells.one(Column::Until)?)?,
    })
}

/// Parses an address range from the cells with its start and its optional end. Each address may
/// have its subnet's prefix length attached, as in NetBox exports.
fn range(first: &str, last: &str) -> Result<AddressRange, String> {
    // Remove the prefix length from both ends of a range. Otherwise a start such as 10.0.3.0/24
    // would be read as a whole network.
    let without_prefix = |end: &str| {
        parse::network(end).map_or_else(|_| end.to_owned(), |net| net.addr().to_string())
    };
    let ends = if last.is_empty() {
        first.split_once('-')
    } else {
        Some((first, last))
    };
    let text = ends.map_or_else(
        || first.to_owned(),
        |(first, last)| format!("{}-{}", without_prefix(first), without_prefix(last)),
    );
    if let Ok(single) = parse::address(&text) {
        return Ok(AddressRange {
            first: single,
            last: single,
        });
    }
    match parse::ranges(&text).map_err(|why| why.to_string())?[..] {
        [range] => Ok(range),
        _ => Err(format!(
            "{text:?} contains several ranges; put each in its own row"
        )),
    }
}
