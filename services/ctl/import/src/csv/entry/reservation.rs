//! Converts an address row of an imported file to reservations.

use berth_address::{AddressRange, parse};
use berth_proto::v1;

use super::cells::Cells;
use super::date::until;
use super::implied::{self, InferredSubnet, Origin};
use super::{Entry, Reservation, Source, ranges, skipped, status};
use crate::csv::columns::Column;
use crate::csv::infoblox::Object;
use crate::report::csv::ObjectKind;

/// The maximum number of addresses or ranges in one row. A limit is needed because each of them
/// gets a copy of the row's text.
const ADDRESSES_PER_ROW_MAX: usize = 256;

/// Returns one reservation for each address or range in the row. If the row also gives their
/// subnet, that subnet is returned first.
pub(super) fn reservations(cells: &mut Cells) -> Result<Vec<Entry>, String> {
    let is_dns_record = cells.source == Source::Infoblox(Object::DnsRecord);
    let written = cells.peek(Column::Address).unwrap_or_default();
    let ranges = if is_dns_record {
        parse::ranges(&cells.all(Column::Address).join(",")).map_err(|why| why.to_string())?
    } else {
        ranges::take(cells, Column::Address)?
    };
    if ranges.len() > ADDRESSES_PER_ROW_MAX {
        return Err(format!(
            "the row has more than {ADDRESSES_PER_ROW_MAX} addresses; split it"
        ));
    }
    let has_subnet_column = cells.has(Column::Cidr) || cells.has(Column::Network);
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
    // The status may describe the subnet in the row rather than the address. Other rows can still
    // bring that subnet.
    if has_subnet_column && status::is_out_of_service(cells) {
        entries.clear();
    }
    if let Some(cause) = status::why_free(cells) {
        entries.extend(
            ranges
                .iter()
                .map(|range| skipped(ObjectKind::Reservation, range.to_string(), cause.clone())),
        );
        return Ok(entries);
    }
    let is_exclusive = cells.has(Column::Owner) && !cells.has(Column::Tag) && !is_dns_record;
    let has_status = !cells.all(Column::Status).is_empty();
    let request = reservation(cells)?;
    // Ignore numbers in unrecognized columns, since they are usually just row numbers or VLAN IDs.
    let has_other_text = cells.left.iter().any(|(heading, cell)| {
        heading.column == Column::Unknown && cell.parse::<u32>().is_err()
            || heading.text.eq_ignore_ascii_case("role")
    });
    let is_bare = matches!(cells.source, Source::Other | Source::PhpIpam)
        && !has_status
        && !status::has_used_flag(cells)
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

impl Reservation {
    /// Returns the reservation that keeps pods out of a prefix. `cause` says why they must not use
    /// the prefix.
    pub fn of_withheld(range: AddressRange, cause: &str) -> Self {
        Self {
            request: v1::ImportReservationRequest {
                range: range.to_string(),
                owner: "withheld prefix".into(),
                comment: cause.to_owned(),
                ..Default::default()
            },
            range,
            is_exclusive: false,
            is_dns_record: false,
            is_link: false,
            is_bare: false,
            is_exported_as_used: false,
        }
    }
}
