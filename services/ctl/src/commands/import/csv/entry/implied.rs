//! The subnet around a row's address, wherever the file states it.

use berth_address::{AddressRange, parse};
use berth_proto::v1;
use ipnet::IpNet;

use super::super::aws;
use super::super::columns::{Column, Heading};
use super::super::titles::Titles;
use super::{Cells, Entry};

/// Where a subnet is stated, the most explicit first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in super::super) enum Origin {
    /// A CIDR beside a single reserved address.
    Column,
    /// A mask, a title, or a CIDR beside a range or a pod.
    Context,
    /// The length in `10.0.3.7/24`.
    Suffix,
}

/// `24` of `/24`, and of `24.0`, as pandas writes a column of numbers with gaps.
pub(super) fn plain_mask(text: &str) -> &str {
    let whole = text.strip_suffix(".0").filter(|rest| !rest.contains('.'));
    whole.unwrap_or(text).trim_start_matches('/')
}

/// Of `24`, `/24` or `255.255.255.0`.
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

/// People also write a length under "CIDR", "Prefix" or "Subnet". A plain number under "Subnet" is a vSwitch's name.
pub(super) fn is_length(heading: &Heading, cell: &str) -> bool {
    let is_name = heading.text.eq_ignore_ascii_case("subnet") && !cell.contains(['/', '.']);
    heading.column == Column::Cidr && !is_name && prefix_length(cell).is_some()
}

/// Whether a row's address is the first of its mask's network; none if it has no address.
pub(super) fn is_network(cells: &Cells) -> Option<bool> {
    let address = parse::address(cells.peek(Column::Address)?).ok()?;
    let network = parse::network(&format!("{address}/{}", cells.mask()));
    let is_alone = ![Column::Last, Column::Pod, Column::Cidr]
        .into_iter()
        .any(|column| cells.has(column));
    Some(is_alone && network.is_ok_and(|one| one.trunc() == one && host_bits(one) > 1))
}

fn host_bits(network: IpNet) -> u8 {
    network.max_prefix_len() - network.prefix_len()
}

/// What a row says about the subnet around a range.
pub(super) enum Around {
    Subnet(Entry),
    /// A loopback or a point-to-point link, which has no room for pods.
    Link,
    Unknown,
}

/// `written` is the address as its cell has it, and `best` is the origin of a CIDR in its own column.
pub(super) fn around(
    cells: &mut Cells,
    range: AddressRange,
    written: &str,
    best: Origin,
) -> Around {
    let Some((cidr, origin)) = stated(cells, range, written, best) else {
        return Around::Unknown;
    };
    if origin != Origin::Column {
        if host_bits(cidr) <= 2 && range.size() == 1 {
            return Around::Link;
        }
        // Such a range only describes the CIDR: it is all but the network's, the gateway's and the broadcast address.
        let is_whole = range.size().saturating_add(3).ilog2() >= u32::from(host_bits(cidr));
        if is_whole || cells.has(Column::VSwitch) {
            return Around::Unknown;
        }
    }
    // phpIPAM marks the address that is the gateway.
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
    Around::Subnet(Entry::Implied(settings(cidr, gateway, zone), origin))
}

fn stated(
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
    // An address outside the subnet that its own row names is probably a typo.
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

/// The subnet of a table that has no rows.
pub(in super::super) fn of_title(titles: &Titles) -> Option<Entry> {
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
