//! Converts the cloud's responses about instance types, instances, security groups and vSwitches
//! into Berth's types.

use super::Unreadable;
use super::items::Items;
use super::read::{address, list, non_empty, number, optional, required};
use crate::alibaba::documents::*;
use crate::alibaba::product::ENI_QUOTA;
use crate::id::*;
use crate::instance_type::InstanceTypeFacts;
use crate::reply::{Body, Page};
use crate::vswitch::{CloudVSwitch, Instance, SecurityGroup};
use ipnet::IpNet;

/// A decoded response: the cloud's request ID, and the response's content.
type Decoded = (Option<String>, Body);

/// Decodes one page of instance types. A type without readable limits is skipped, so callers treat
/// its limits as unknown.
pub fn instance_types(document: InstanceTypesDocument) -> Result<Decoded, Unreadable> {
    let types = list("InstanceTypes", document.instance_types)?;
    let page = Page {
        items: Items::parse(types.0, instance_type).parsed,
        next: non_empty(document.next_token),
    };
    Ok((document.request_id, Body::InstanceTypes(page)))
}

fn instance_type(document: InstanceTypeDocument) -> Result<InstanceTypeFacts, Unreadable> {
    let name = document.instance_type_id;
    Ok(InstanceTypeFacts {
        name: required("InstanceTypeId", name, InstanceTypeName::new)?,
        enis: number("EniQuantity", document.eni_quantity)?,
        total_enis: document.eni_total_quantity.unwrap_or(0),
        addresses_per_eni: number(
            "EniPrivateIpAddressQuantity",
            document.eni_private_ip_address_quantity,
        )?,
        ipv6_per_eni: document.eni_ipv6_address_quantity.unwrap_or(0),
        can_trunk: document.eni_trunk_supported.unwrap_or(false),
        rdma_enis: document.eri_quantity.unwrap_or(0),
    })
}

pub fn instances(
    document: InstancesDocument,
    requested: &[InstanceId],
) -> Result<Decoded, Unreadable> {
    let instances = list("Instances", document.instances)?;
    let items = Items::parse(instances.0, instance).require("InstanceId", requested)?;
    Ok((document.request_id, Body::Instances(items.parsed)))
}

fn instance(document: InstanceDocument) -> Result<Instance, Unreadable> {
    let vpc = document.vpc_attributes.unwrap_or_default().vpc_id;
    let kind = document.instance_type;
    let groups = document
        .security_group_ids
        .0
        .into_iter()
        .map(|group| required("SecurityGroupId", Some(group), SecurityGroupId::new));
    Ok(Instance {
        id: required("InstanceId", document.instance_id, InstanceId::new)?,
        instance_type: required("InstanceType", kind, InstanceTypeName::new)?,
        zone: required("ZoneId", document.zone_id, ZoneId::new)?,
        vpc: optional("VpcId", vpc, VpcId::new)?,
        security_groups: groups.collect::<Result<_, _>>()?,
        status: document.status.unwrap_or_default().as_str().into(),
    })
}

pub fn security_groups(
    document: SecurityGroupsDocument,
    requested: &[SecurityGroupId],
) -> Result<Decoded, Unreadable> {
    let groups = list("SecurityGroups", document.security_groups)?;
    let items = Items::parse(groups.0, security_group).require("SecurityGroupId", requested)?;
    let page = Page {
        items: items.parsed,
        next: non_empty(document.next_token),
    };
    Ok((document.request_id, Body::SecurityGroups(page)))
}

fn security_group(document: SecurityGroupDocument) -> Result<SecurityGroup, Unreadable> {
    let id = document.security_group_id;
    Ok(SecurityGroup {
        id: required("SecurityGroupId", id, SecurityGroupId::new)?,
        is_advanced: non_empty(document.security_group_type).map(|kind| kind == "enterprise"),
        vpc: optional("VpcId", document.vpc_id, VpcId::new)?,
    })
}

pub fn eni_quota(document: AccountAttributesDocument) -> Result<Decoded, Unreadable> {
    let found = list("AccountAttributeItems", document.account_attribute_items)?
        .0
        .into_iter()
        .find(|item| item.attribute_name.as_deref() == Some(ENI_QUOTA));
    let values = list(
        "AttributeValues",
        found.and_then(|item| item.attribute_values),
    )?;
    let value = values.0.into_iter().next().and_then(|item| item.value);
    let quota = value
        .as_deref()
        .and_then(|text| text.parse().ok())
        .ok_or_else(|| {
            format!("the cloud account's ENI quota {ENI_QUOTA} is {value:?}, which is not a number")
        })?;
    Ok((document.request_id, Body::EniQuota(quota)))
}

pub fn vswitches(
    document: VSwitchesDocument,
    requested: &[CloudVSwitchId],
) -> Result<Decoded, Unreadable> {
    let next = next_page(&document);
    let vswitches = list("VSwitches", document.vswitches)?;
    let items = Items::parse(vswitches.0, vswitch).require("VSwitchId", requested)?;
    let page = Page {
        items: items.parsed,
        next,
    };
    Ok((document.request_id, Body::VSwitches(page)))
}

/// Returns the number of the next page, or `None` on the last page. Unlike the other list actions,
/// DescribeVSwitches uses page numbers and a total count.
fn next_page(document: &VSwitchesDocument) -> Option<String> {
    let number = document.page_number?;
    let size = document.page_size?;
    let shown = u64::from(number) * u64::from(size);
    (shown < u64::from(document.total_count?)).then(|| (u64::from(number) + 1).to_string())
}

fn vswitch(document: VSwitchDocument) -> Result<CloudVSwitch, Unreadable> {
    let cidr = non_empty(document.cidr_block);
    Ok(CloudVSwitch {
        id: required("VSwitchId", document.vswitch_id, CloudVSwitchId::new)?,
        name: document.vswitch_name.unwrap_or_default(),
        vpc: required("VpcId", document.vpc_id, VpcId::new)?,
        zone: required("ZoneId", document.zone_id, ZoneId::new)?,
        cidr: cidr.ok_or("the vSwitch has no IPv4 CIDR, so Berth cannot use it")?,
        ipv6_cidr: non_empty(document.ipv6_cidr_block),
        available: number(
            "AvailableIpAddressCount",
            document.available_ip_address_count,
        )?,
    })
}

pub fn reservations(document: ReservationsDocument) -> Result<Decoded, Unreadable> {
    let all = document.reservations.unwrap_or_default();
    let blocks = Items::parse(all, reserved_block).parsed;
    let page = Page {
        items: blocks.into_iter().flatten().collect(),
        next: non_empty(document.next_token),
    };
    Ok((document.request_id, Body::Reservations(page)))
}

/// Returns a reservation's CIDR block, or `None` if the reservation was released.
fn reserved_block(document: ReservationDocument) -> Result<Option<IpNet>, Unreadable> {
    let is_current = document.status.as_deref() != Some("Released");
    is_current.then(|| address(document.cidr)).transpose()
}
