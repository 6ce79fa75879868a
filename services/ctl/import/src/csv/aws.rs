//! Handles the specifics of subnet lists exported from AWS.

use berth_address::{AddressRange, number, parse};
use serde::Deserialize;

/// Returns the range of the two addresses after the gateway, which AWS reserves in each subnet.
/// Returns `None` if `cidr` is invalid or has fewer than 16 addresses.
pub(super) fn reserved_addresses(cidr: &str) -> Option<String> {
    let cidr = parse::network(cidr).ok()?;
    let first = number(cidr.network());
    (cidr.max_prefix_len() - cidr.prefix_len() >= 4)
        .then(|| AddressRange::from_numbers(first + 2, first + 3).to_string())
}

/// Extracts the zone name from text such as `use1-az1 (us-east-1a)`. The AWS console shows both the
/// zone's ID and its name, but nodes are labelled with the name.
pub(super) fn zone_name(text: &str) -> &str {
    match text.strip_suffix(')').and_then(|rest| rest.split_once('(')) {
        Some((id, name)) if id.contains("-az") => name.trim(),
        Some((name, id)) if id.contains("-az") => name.trim(),
        _ => text,
    }
}

/// Returns the CIDRs in the value of an `Ipv6CidrBlockAssociationSet` column.
pub(super) fn associated_cidrs(text: &str) -> impl Iterator<Item = &str> {
    text.split(['"', '\''])
        .filter(|part| parse::network(part).is_ok())
}

/// Parses AWS tags of the form `[{"Key": "team", "Value": "shop"}]`. Python-style single quotes are
/// accepted too.
pub(super) fn tags(text: &str) -> Result<impl Iterator<Item = (String, String)>, String> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Tag {
        key: String,
        value: String,
    }
    let tags: Vec<Tag> = serde_json::from_str(text)
        .or_else(|_| serde_json::from_str(&text.replace('\'', "\"")))
        .map_err(|_| "the tags are not a list of Key and Value; correct them, or add --column tags=ignore")?;
    Ok(tags.into_iter().map(|tag| {
        if tag.value.is_empty() {
            (tag.key, "true".into())
        } else {
            (tag.key, tag.value)
        }
    }))
}
