//! Converts a row of an imported file to a subnet.

use std::collections::HashMap;

use berth_address::parse;
use berth_proto::v1;

use super::super::aws;
use super::super::columns::{Column, Heading};
use super::super::infoblox::Object;
use super::super::prefixes::spans;
use super::status::{self, Availability};
use super::{Cells, Entry, Source, ranges, skipped, split_list};
use crate::report::csv::ObjectKind;
use berthctl_common::options::boolean;
use berthctl_common::time;

/// The maximum length of a tag column's header. A limit is needed because the header is copied into
/// every row. It is well above the longest tag key that the servers accept.
const TAG_HEADING_BYTES_MAX: usize = 256;
/// The longest cooling period (the delay before a released address is reused) that the servers
/// accept.
const COOLING_MS_MAX: u64 = 86_400_000;

pub(super) fn subnet(cells: &mut Cells) -> Result<Entry, String> {
    let plain = (cells.source == Source::Aws).then(|| {
        let mut left = cells.left.clone();
        left.retain(|(heading, _)| !heading.is_aws_only());
        read(&mut Cells {
            source: Source::Other,
            left,
            ..*cells
        })
    });
    let mut entry = read(cells)?;
    if let Entry::Subnet { without_aws, .. } = &mut entry
        && let Some(Ok(Entry::Subnet { request, .. })) = plain
    {
        *without_aws = Some(request);
    }
    Ok(entry)
}

fn read(cells: &mut Cells) -> Result<Entry, String> {
    if let Some(name) = cells
        .peek(Column::Cidr)
        .and_then(|text| text.strip_suffix(" (folder)"))
    {
        return Ok(skipped(
            ObjectKind::Subnet,
            name.into(),
            "it is a folder of phpIPAM".into(),
        ));
    }
    let mut settings = networks(cells)?;
    let names = [cells.one(Column::Name)?, cells.one(Column::VSwitch)?];
    settings.name = names
        .into_iter()
        .find(|name| !name.is_empty())
        .map(valid_name)
        .unwrap_or_default();
    let availability = match cells.source {
        Source::Infoblox(Object::Container) => {
            Availability::Container("its status is container".into())
        }
        _ => status::of_subnet(cells)?,
    };
    let is_withheld = matches!(availability, Availability::Withheld(_));
    if let Availability::Container(cause) | Availability::Withheld(cause) = availability {
        return Ok(Entry::Skipped {
            kind: ObjectKind::Subnet,
            name: label(&settings),
            cause,
            prefixes: spans(&settings),
            is_withheld,
        });
    }
    settings.zone = aws::zone_name(cells.one(Column::Zone)?).into();
    settings.exclusions = exclusions(cells)?;
    // Use the first router as the gateway. Exclude the other routers' addresses, so that no pod
    // gets them.
    let mut routers = split_list(cells.one(Column::Routers)?).into_iter();
    if settings.ipv4_gateway.is_empty() {
        settings.ipv4_gateway = routers.next().unwrap_or_default();
    }
    settings.exclusions.extend(routers);
    if cells.source == Source::Aws {
        let kept =
            [&settings.ipv4_cidr, &settings.ipv6_cidr].map(|cidr| aws::reserved_addresses(cidr));
        settings.exclusions.extend(kept.into_iter().flatten());
    }
    settings.cooling_ms = cooling_ms(cells)?;
    settings.cloud_id = cells.one(Column::CloudId)?.into();
    settings.fencing = cells.one(Column::Fencing)?.to_lowercase();
    settings.auto_assign = flag(cells, Column::AutoAssign, "auto_assign")?;
    settings.outside = outside(cells)?;
    let request = Box::new(v1::ImportSubnetRequest {
        row: 0,
        settings: Some(settings),
        tags: tags(cells)?,
        namespaces: split_list(cells.one(Column::Namespaces)?),
        description: cells.all(Column::Description).join("; "),
    });
    Ok(Entry::Subnet {
        request,
        without_aws: None,
    })
}

/// Reads a subnet's exclusions, whose ends may be in columns of their own.
fn exclusions(cells: &mut Cells) -> Result<Vec<String>, String> {
    // A size in a subnet's row is the size of the subnet.
    cells.all(Column::Size);
    if cells.has(Column::Last) {
        let ranges = ranges::take(cells, Column::Exclusions)?;
        return Ok(ranges.iter().map(ToString::to_string).collect());
    }
    let written = cells.all(Column::Exclusions).into_iter();
    Ok(written.map(str::to_owned).collect())
}

/// Reads a subnet's CIDRs, gateways and network kind from the row.
fn networks(cells: &mut Cells) -> Result<v1::CreateVSwitchRequest, String> {
    let mut settings = v1::CreateVSwitchRequest::default();
    let mut cidrs = Vec::new();
    let mask = cells.mask();
    cells.one(Column::Mask)?;
    match cells.one(Column::Network)? {
        text if text.contains(['.', ':']) => cidrs.push(text),
        kind => settings.network_kind = kind.to_lowercase(),
    }
    cidrs.extend(
        [Column::Cidr, Column::Ipv4Cidr, Column::Ipv6Cidr]
            .map(|column| cells.all(column))
            .concat(),
    );
    cidrs.extend(aws::associated_cidrs(cells.one(Column::Ipv6Associations)?));
    for text in cidrs.iter().flat_map(|text| text.split([',', ';'])) {
        let text = if mask.is_empty() || text.contains('/') {
            text.to_owned()
        } else {
            format!("{text}/{mask}")
        };
        let cidr = parse::network(&text).map_err(|why| why.to_string())?;
        let field = if cidr.addr().is_ipv4() {
            &mut settings.ipv4_cidr
        } else {
            &mut settings.ipv6_cidr
        };
        set_once(field, &cidr.to_string())?;
    }
    if cidrs.is_empty() {
        return Err("the row has no address, subnet or pod; fill one in, remove the row, or name its column with --column 'HEADER=address'".into());
    }
    for text in [Column::Gateway, Column::Ipv4Gateway, Column::Ipv6Gateway]
        .map(|column| cells.all(column))
        .concat()
    {
        let is_ipv6 = text.contains(':') || settings.ipv4_cidr.is_empty();
        set_once(
            if is_ipv6 {
                &mut settings.ipv6_gateway
            } else {
                &mut settings.ipv4_gateway
            },
            text,
        )?;
    }
    // In Berth's own export, an empty gateway means that the subnet has none. Send "none" in that
    // case, because the server would replace an empty value with the default gateway.
    let is_routed = settings.network_kind() == v1::NetworkKind::Routed;
    let families = [
        (&settings.ipv4_cidr, &mut settings.ipv4_gateway),
        (&settings.ipv6_cidr, &mut settings.ipv6_gateway),
    ];
    for (cidr, gateway) in families {
        if cells.source == Source::Berth && is_routed && !cidr.is_empty() && gateway.is_empty() {
            *gateway = "none".into();
        }
    }
    Ok(settings)
}

fn set_once(field: &mut String, value: &str) -> Result<(), String> {
    if !field.is_empty() && field != value {
        return Err(format!(
            "the row has both {field} and {value}, but a subnet can have only one per IP family; remove one"
        ));
    }
    value.clone_into(field);
    Ok(())
}

fn cooling_ms(cells: &mut Cells) -> Result<u64, String> {
    // Prefer the `cooling_ms` column. In Berth's own export, the COOLING column is a count of
    // addresses rather than a duration.
    let text = match (cells.one(Column::Cooling)?, cells.one(Column::CoolingMs)?) {
        ("", "") => return Ok(0),
        (text, "") => text.to_owned(),
        (_, ms) if ms.bytes().all(|byte| byte.is_ascii_digit()) => format!("{ms}ms"),
        (_, ms) => {
            return Err(format!(
                "cooling_ms {ms:?} is not a whole number; write it like 30000"
            ));
        }
    };
    let length = time::parse_distance(&text).map_err(|why| format!("cooling: {why}"))?;
    match u64::try_from(length.as_millis()) {
        Ok(ms @ ..=COOLING_MS_MAX) => Ok(ms.max(1)),
        _ => Err(format!("cooling {text} is too long; write at most 1d")),
    }
}

/// Parses the boolean in `column`, or returns `None` if the cell is empty. `name` is used in the
/// error message.
fn flag(cells: &mut Cells, column: Column, name: &str) -> Result<Option<bool>, String> {
    match cells.one(column)? {
        "" => Ok(None),
        text => boolean::parse(text)
            .map(Some)
            .map_err(|next| format!("{name} is {text:?}; {next}")),
    }
}

/// Reads the subnet's `outside` settings, which control masquerading and announcements. Returns
/// `None` if the row has none of them.
fn outside(cells: &mut Cells) -> Result<Option<v1::Outside>, String> {
    let masquerade = flag(cells, Column::Masquerade, "outside.masquerade")?;
    let outside = v1::Outside {
        masquerade,
        masquerade_exempt: split_list(cells.one(Column::MasqueradeExempt)?),
        announce: cells.one(Column::Announce)?.to_lowercase(),
        interface: cells.one(Column::Interface)?.into(),
        routers: split_list(cells.one(Column::OutsideRouters)?),
    };
    Ok((outside != v1::Outside::default()).then_some(outside))
}

fn tags(cells: &mut Cells) -> Result<HashMap<String, String>, String> {
    let mut tags = HashMap::new();
    let (lists, plain): (Vec<&str>, Vec<&str>) = cells
        .all(Column::Tags)
        .into_iter()
        .partition(|text| text.starts_with("[{"));
    for list in lists {
        tags.extend(aws::tags(list)?);
    }
    for tag in plain.iter().flat_map(|text| text.split([',', ';'])) {
        // NetBox exports tags without values. Give such a tag the value "true".
        let (key, value) = tag.split_once('=').unwrap_or((tag, "true"));
        tags.extend(
            (!key.trim().is_empty()).then(|| (key.trim().to_owned(), value.trim().to_owned())),
        );
    }
    let is_tag = |(heading, _): &mut (&Heading, &str)| {
        matches!(heading.column, Column::Tag | Column::Tenant | Column::Owner)
    };
    for (heading, value) in cells.left.extract_if(.., is_tag) {
        if heading.text.len() > TAG_HEADING_BYTES_MAX {
            return Err("a column's name is too long for a tag; shorten it to 64 bytes".into());
        }
        tags.insert(heading.tag_key(), value.to_owned());
    }
    Ok(tags)
}

pub(super) fn label(settings: &v1::CreateVSwitchRequest) -> String {
    let mut names = [&settings.name, &settings.ipv4_cidr, &settings.ipv6_cidr].into_iter();
    names
        .find(|name| !name.is_empty())
        .cloned()
        .unwrap_or_default()
}

/// Replaces the spaces and punctuation that other tools allow in names with hyphens. For example,
/// "Public subnet (a)" becomes "Public-subnet-a". The server validates the result.
pub(super) fn valid_name(name: &str) -> String {
    let words = name.split(|c: char| !c.is_alphanumeric() && !"-_.".contains(c));
    words
        .filter(|word| !word.is_empty())
        .collect::<Vec<_>>()
        .join("-")
}
