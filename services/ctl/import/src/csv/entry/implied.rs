//! Infers the subnet that contains a row's address, from the row's other cells or from the sheet's
//! titles.

use berth_address::{AddressRange, parse};
use berth_proto::v1;
use ipnet::IpNet;

use super::super::aws;
use super::super::columns::{Column, Heading};
use super::super::titles::Titles;
use super::{Cells, Entry};

/// Says from which part of the file a subnet was inferred. The variants are ordered from most to
/// least explicit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in super::super) enum Origin {
    /// The subnet is a CIDR in its own column, in a row that reserves a single address.
    Column,
    /// The subnet comes from a mask, from a title, or from a CIDR in a row with a range or a pod.
    Context,
    /// The subnet comes from the prefix length attached to the address, as in `10.0.3.7/24`.
    Suffix,
}

/// Normalizes a prefix length such as `/24` or `24.0` to `24`. The second form is what pandas
/// writes for a numeric column that has empty cells.
pub(super) fn plain_mask(text: &str) -> &str {
    let whole = text.strip_suffix(".0").filter(|rest| !rest.contains('.'));
    whole.unwrap_or(text).trim_start_matches('/')
}

/// Parses a prefix length that is written as `24`, `/24` or `255.255.255.0`.
pub(super) fn prefix_length(text: &str) -> Option<u8> {
    let text = plain_mask(text);
    let any = if text.starts_with("255.") {
        "0.0.0.0"
    } else {
        "::"
    };
    let network = parse::network(&format!("{any}/{text}")).ok()?;
    (!text.contains(':')).then_some(network.prefix_len())
}

/// Returns true if `cell` is a prefix length in a column such as "CIDR", "Prefix" or "Subnet".
/// Users sometimes write only the length there. A plain number under "Subnet" is an exception: it
/// is treated as a vSwitch name.
pub(super) fn is_length(heading: &Heading, cell: &str) -> bool {
    let is_name = heading.text.eq_ignore_ascii_case("subnet") && !cell.contains(['/', '.']);
    heading.column == Column::Cidr && !is_name && prefix_length(cell).is_some()
}

/// Returns `Some(true)` if the row describes a subnet rather than a host, because its address is
/// the network address for its mask. Returns `None` if the row has no valid address.
pub(super) fn is_network(cells: &Cells) -> Option<bool> {
    let address = parse::address(cells.peek(Column::Address)?).ok()?;
    let network = parse::network(&format!("{address}/{}", cells.mask()));
    let is_alone = ![Column::Last, Column::Pod, Column::Cidr]
        .into_iter()
        .any(|column| cells.has(column));
    let has_start = cells
        .left
        .iter()
        .any(|(heading, _)| heading.is_range_start());
    let is_range = has_start && cells.has(Column::Size);
    Some(
        is_alone
            && !is_range
            && network.is_ok_and(|cidr| cidr.trunc() == cidr && host_bits(cidr) > 1),
    )
}

fn host_bits(network: IpNet) -> u8 {
    network.max_prefix_len() - network.prefix_len()
}

/// What a row reveals about the subnet that contains its address range.
pub(super) enum InferredSubnet {
    Subnet(Entry),
    /// The address belongs to a loopback interface or a point-to-point link, whose subnet has no
    /// room for pods.
    Link,
    Unknown,
}

/// Infers the subnet that contains `range`, from the row's cells and the sheet's titles. `written`
/// is the text of the address cell. If the subnet's CIDR is found in a column of its own, the
/// result gets the `Origin` given in `best`.
pub(super) fn infer_subnet(
    cells: &mut Cells,
    range: AddressRange,
    written: &str,
    best: Origin,
) -> InferredSubnet {
    let Some((cidr, origin)) = find_stated_subnet(cells, range, written, best) else {
        return InferredSubnet::Unknown;
    };
    if origin != Origin::Column {
        if host_bits(cidr) <= 2 && range.size() == 1 {
            return InferredSubnet::Link;
        }
        // Infer no subnet if the range covers the whole CIDR, apart from the network, gateway and
        // broadcast addresses. The row then reserves that entire network, so it is not a subnet for
        // pods.
        let is_whole = range.size().saturating_add(3).ilog2() >= u32::from(host_bits(cidr));
        if is_whole || cells.has(Column::VSwitch) {
            return InferredSubnet::Unknown;
        }
    }
    // The gateway column holds either an address or, in phpIPAM, a flag that marks this row's
    // address as the gateway.
    let gateway = cells
        .first(Column::Gateway)
        .unwrap_or_default()
        .to_lowercase();
    let gateway = match gateway.as_str() {
        "yes" | "true" | "1" => range.first.to_string(),
        "no" | "false" | "0" | "" => cells.titles.gateway(cidr),
        _ => gateway,
    };
    let zone = aws::zone_name(cells.first(Column::Zone).unwrap_or_default());
    InferredSubnet::Subnet(Entry::Implied(settings(cidr, gateway, zone), origin))
}

fn find_stated_subnet(
    cells: &mut Cells,
    range: AddressRange,
    written: &str,
    best: Origin,
) -> Option<(IpNet, Origin)> {
    let mask = cells.mask();
    let masked = |text: &str| parse::network(&format!("{text}/{mask}")).ok();
    let fits = |cidr: &IpNet| cidr.contains(&range.first) && cidr.contains(&range.last);
    for (column, origin) in [
        (Column::Cidr, best),
        (Column::Network, best),
        (Column::Ipv4Cidr, Origin::Context),
        (Column::Ipv6Cidr, Origin::Context),
    ] {
        let cidr = cells
            .peek(column)
            .and_then(|text| parse::network(text).ok().or_else(|| masked(text)));
        if let Some(cidr) = cidr.filter(|cidr| cidr.trunc() == *cidr && fits(cidr)) {
            cells.first(column);
            cells.first(Column::Mask);
            return Some((cidr, origin));
        }
    }
    // If the row names a subnet that does not contain its address, that is probably a typo, so do
    // not infer another subnet.
    let named = [Column::Cidr, Column::Network].map(|column| cells.peek(column));
    if named
        .into_iter()
        .flatten()
        .any(|text| text.contains(['.', ':']))
    {
        return None;
    }
    if let Some(cidr) = masked(&range.first.to_string()).filter(fits) {
        cells.first(Column::Mask);
        return Some((cidr.trunc(), Origin::Context));
    }
    let title = cells.titles.around(range);
    let suffix = parse::address(written)
        .and(parse::network(written))
        .ok()
        .filter(fits);
    match (title, suffix) {
        (Some(_), Some(cidr)) if host_bits(cidr) > 2 => Some((cidr.trunc(), Origin::Context)),
        (Some(cidr), _) => Some((cidr, Origin::Context)),
        (None, cidr) => Some((cidr?.trunc(), Origin::Suffix)),
    }
}

/// Returns the subnet that a sheet's title names. The caller uses this for a sheet whose table has
/// no rows.
pub(in super::super) fn from_title(titles: &Titles) -> Option<Entry> {
    let cidr = titles.latest()?;
    Some(Entry::Implied(
        settings(cidr, titles.gateway(cidr), ""),
        Origin::Context,
    ))
}

fn settings(cidr: IpNet, gateway: String, zone: &str) -> Box<v1::CreateVSwitchRequest> {
    let mut settings = v1::CreateVSwitchRequest {
        zone: zone.into(),
        ..Default::default()
    };
    if cidr.addr().is_ipv4() {
        settings.ipv4_cidr = cidr.to_string();
        settings.ipv4_gateway = gateway;
    } else {
        settings.ipv6_cidr = cidr.to_string();
        settings.ipv6_gateway = gateway;
    }
    Box::new(settings)
}
