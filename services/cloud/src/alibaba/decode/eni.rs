//! Converts the cloud's responses about ENIs and their addresses into Berth's types.

use super::Unreadable;
use super::items::{Flawed, Items};
use super::read::{address, list, non_empty, optional, required};
use crate::alibaba::documents::*;
use crate::call::DescribeNetworkInterfaces;
use crate::eni::{Eni, EniAttachment, EniKind, EniStatus, PartialEni};
use crate::id::*;
use crate::reply::{Body, EniPage};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::time::UNIX_EPOCH;

/// The valid VLAN IDs. IEEE 802.1Q reserves 0 and 4095.
const VLANS: std::ops::RangeInclusive<u16> = 1..=4094;

/// A decoded response: the cloud's request ID, and the response's content.
type Decoded = (Option<String>, Body);

/// Decodes the response to CreateNetworkInterface. Returns `None` if the response shows that no ENI
/// was created.
pub fn created(document: EniDocument) -> Result<Option<Decoded>, Unreadable> {
    let id = document.network_interface_id.as_ref();
    if id.is_none_or(|id| id.is_empty()) {
        return Ok(None);
    }
    let call = document.request_id.clone();
    Ok(Some((call, Body::Created(Box::new(eni(document)?)))))
}

pub fn single(document: EniDocument) -> Result<Decoded, Unreadable> {
    let call = document.request_id.clone();
    Ok((call, Body::Eni(Box::new(eni(document)?))))
}

/// Decodes one page of ENIs. Berth finds its own ENIs by ID or by tags, so these must be complete.
pub fn page(
    document: EnisDocument,
    filter: &DescribeNetworkInterfaces,
) -> Result<Decoded, Unreadable> {
    let enis = list("NetworkInterfaceSets", document.network_interface_sets)?;
    let items = Items::parse(enis.0, eni).require("NetworkInterfaceId", &filter.enis)?;
    if let Some(item) = items.flawed.first().filter(|_| !filter.tags.is_empty()) {
        return Err(item.reason.clone());
    }
    let page = EniPage {
        items: items.parsed,
        partial: items.flawed.into_iter().map(partial_eni).collect(),
        next: non_empty(document.next_token),
    };
    Ok((document.request_id, Body::Enis(page)))
}

pub fn assigned4(document: Assigned4Document) -> Result<Decoded, Unreadable> {
    let set = list(
        "AssignedPrivateIpAddressesSet",
        document.assigned_private_ip_addresses_set,
    )?;
    let addresses = list("PrivateIpSet", set.private_ip_set)?
        .0
        .into_iter()
        .map(|text| address(Some(text)))
        .collect::<Result<_, _>>()?;
    Ok((document.request_id, Body::Assigned4(addresses)))
}

pub fn assigned6(document: Assigned6Document) -> Result<Decoded, Unreadable> {
    let addresses = list("Ipv6Sets", document.ipv6_sets)?
        .0
        .into_iter()
        .map(|text| address(Some(text)))
        .collect::<Result<_, _>>()?;
    Ok((document.request_id, Body::Assigned6(addresses)))
}

fn eni(document: EniDocument) -> Result<Eni, Unreadable> {
    let eips = eips(&document);
    let id = required(
        "NetworkInterfaceId",
        document.network_interface_id,
        EniId::new,
    )?;
    let of = |why: Unreadable| format!("{id}: {why}");
    let prefixes = document
        .ipv4_prefix_sets
        .0
        .into_iter()
        .chain(document.ipv6_prefix_sets.0)
        .map(|entry| address(entry.prefix));
    let groups = document
        .security_group_ids
        .0
        .into_iter()
        .map(|group| required("SecurityGroupId", Some(group), SecurityGroupId::new));
    let ipv6 = document
        .ipv6_sets
        .0
        .into_iter()
        .map(|entry| address(entry.ipv6_address));
    let (primary, secondary) =
        addresses4(document.private_ip_address, document.private_ip_sets.0).map_err(of)?;
    Ok(Eni {
        mac: document.mac_address.unwrap_or_default(),
        kind: EniKind::named(&document.kind.unwrap_or_default()).unwrap_or(EniKind::Other),
        status: status(&document.status.unwrap_or_default()),
        vpc: optional("VpcId", document.vpc_id, VpcId::new).map_err(of)?,
        vswitch: required("VSwitchId", document.vswitch_id, CloudVSwitchId::new).map_err(of)?,
        zone: required("ZoneId", document.zone_id, ZoneId::new).map_err(of)?,
        attachment: attachment(document.instance_id, document.attachment).map_err(of)?,
        primary,
        secondary,
        ipv6: ipv6.collect::<Result<_, _>>().map_err(of)?,
        prefixes: prefixes.collect::<Result<_, _>>().map_err(of)?,
        eips,
        security_groups: groups.collect::<Result<_, _>>().map_err(of)?,
        tags: document.tags.0.into_iter().filter_map(tag).collect(),
        description: document.description.unwrap_or_default(),
        delete_on_release: document.delete_on_release,
        created_at_s: document.creation_time.as_deref().and_then(seconds),
        id,
    })
}

fn partial_eni(item: Flawed) -> PartialEni {
    let document: EniDocument = item.readable_fields();
    let ipv4 = document.private_ip_sets.0.into_iter();
    let ipv6 = document.ipv6_sets.0.into_iter();
    let addresses = ipv4
        .map(|entry| entry.private_ip_address)
        .chain([document.private_ip_address])
        .chain(ipv6.map(|entry| entry.ipv6_address));
    let prefixes = document.ipv4_prefix_sets.0.into_iter();
    let prefixes = prefixes.chain(document.ipv6_prefix_sets.0);
    PartialEni {
        id: document.network_interface_id.unwrap_or_default(),
        flaw: item.reason,
        kind: EniKind::named(&document.kind.unwrap_or_default()).unwrap_or(EniKind::Other),
        status: status(&document.status.unwrap_or_default()),
        attachment: attachment(document.instance_id, document.attachment).unwrap_or_default(),
        addresses: addresses.filter_map(|text| address(text).ok()).collect(),
        prefixes: prefixes
            .filter_map(|entry| address(entry.prefix).ok())
            .collect(),
        tags: document.tags.0.into_iter().filter_map(tag).collect(),
    }
}

fn eips(document: &EniDocument) -> BTreeMap<IpAddr, String> {
    let pair = |private: &Option<String>, eip: &Option<EipDocument>| {
        let public = non_empty(eip.as_ref()?.public_ip_address.clone())?;
        Some((private.as_ref()?.parse().ok()?, public))
    };
    let listed = document.private_ip_sets.0.iter();
    listed
        .filter_map(|entry| pair(&entry.private_ip_address, &entry.associated_public_ip))
        .chain(pair(
            &document.private_ip_address,
            &document.associated_public_ip,
        ))
        .collect()
}

/// Parses an ENI's status. `Pending` is treated as `Creating`, because some responses to
/// CreateNetworkInterface use it for a new ENI.
fn status(text: &str) -> EniStatus {
    match text {
        "Pending" => EniStatus::Creating,
        _ => EniStatus::named(text).unwrap_or(EniStatus::Other),
    }
}

/// Returns an ENI's primary IPv4 address and its secondary ones. The primary address is normally
/// marked in `set`. Otherwise it is taken from the separate field `beside`.
fn addresses4(
    beside: Option<String>,
    set: Vec<PrivateIpDocument>,
) -> Result<(Ipv4Addr, Vec<Ipv4Addr>), Unreadable> {
    let mut primary = None;
    let mut secondary = Vec::new();
    for entry in set {
        let address: Ipv4Addr = address(entry.private_ip_address)?;
        match entry.primary {
            Some(true) => primary = Some(address),
            _ => secondary.push(address),
        }
    }
    let primary = match primary {
        Some(primary) => primary,
        None => address(beside)?,
    };
    // Remove the primary address from the secondary ones. If the response's list does not mark any
    // address as primary, the loop above has counted it as secondary.
    secondary.retain(|address| *address != primary);
    Ok((primary, secondary))
}

fn attachment(
    beside: Option<String>,
    document: Option<AttachmentDocument>,
) -> Result<Option<EniAttachment>, Unreadable> {
    let document = document.unwrap_or_default();
    let instance = non_empty(document.instance_id).or(beside);
    let Some(instance) = optional("InstanceId", instance, InstanceId::new)? else {
        return Ok(None);
    };
    let trunk = document.trunk_network_interface_id;
    let trunk = optional("TrunkNetworkInterfaceId", trunk, EniId::new)?;
    // The device index is a VLAN ID only for a trunk member. For other ENIs, it is their position
    // on the instance.
    let index = document.device_index.filter(|_| trunk.is_some());
    let vlan = index.and_then(|index| u16::try_from(index).ok());
    Ok(Some(EniAttachment {
        instance,
        trunk,
        vlan: vlan.filter(|vlan| VLANS.contains(vlan)),
    }))
}

fn tag(document: TagDocument) -> Option<(String, String)> {
    Some((document.tag_key?, document.tag_value.unwrap_or_default()))
}

/// Parses a timestamp such as `2019-12-25T12:31:31Z` into seconds since 1970. Older resources omit
/// the seconds, which is accepted too. Returns `None` for anything else.
pub(crate) fn seconds(text: &str) -> Option<u64> {
    let whole = match text.len() {
        17 => text.replace('Z', ":00Z"),
        _ => text.to_owned(),
    };
    let time = humantime::parse_rfc3339(&whole).ok()?;
    time.duration_since(UNIX_EPOCH)
        .ok()
        .map(|since| since.as_secs())
}
