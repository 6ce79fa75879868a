//! The JSON structures of responses about ENIs and their addresses.

use super::{Nested, RawItem};
use serde::Deserialize;

/// An ENI. It is an item in the response to `DescribeNetworkInterfaces`, and the whole response to
/// `CreateNetworkInterface` and `DescribeNetworkInterfaceAttribute`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct EniDocument {
    pub request_id: Option<String>,
    pub network_interface_id: Option<String>,
    pub mac_address: Option<String>,
    #[serde(rename = "Type")]
    pub kind: Option<String>,
    pub status: Option<String>,
    pub vpc_id: Option<String>,
    #[serde(rename = "VSwitchId")]
    pub vswitch_id: Option<String>,
    pub zone_id: Option<String>,
    pub instance_id: Option<String>,
    pub attachment: Option<AttachmentDocument>,
    pub private_ip_address: Option<String>,
    pub private_ip_sets: Nested<PrivateIpDocument>,
    pub ipv6_sets: Nested<Ipv6Document>,
    pub ipv4_prefix_sets: Nested<PrefixDocument>,
    pub ipv6_prefix_sets: Nested<PrefixDocument>,
    /// The elastic IP that is associated with the primary address, if any.
    pub associated_public_ip: Option<EipDocument>,
    pub security_group_ids: Nested<String>,
    pub tags: Nested<TagDocument>,
    pub description: Option<String>,
    pub delete_on_release: Option<bool>,
    pub creation_time: Option<String>,
}

/// The instance, and possibly the trunk ENI, that an ENI is attached to.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AttachmentDocument {
    pub instance_id: Option<String>,
    pub trunk_network_interface_id: Option<String>,
    /// The ENI's device index. For a trunk member, this is its VLAN ID.
    pub device_index: Option<i64>,
}

/// One IPv4 address of an ENI.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PrivateIpDocument {
    pub private_ip_address: Option<String>,
    pub primary: Option<bool>,
    pub associated_public_ip: Option<EipDocument>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct EipDocument {
    pub public_ip_address: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct PrefixDocument {
    #[serde(rename = "Ipv4Prefix", alias = "Ipv6Prefix")]
    pub prefix: Option<String>,
}

/// One IPv6 address of an ENI.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Ipv6Document {
    pub ipv6_address: Option<String>,
}

/// A tag of an ECS resource.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TagDocument {
    pub tag_key: Option<String>,
    pub tag_value: Option<String>,
}

/// The response to `DescribeNetworkInterfaces`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct EnisDocument {
    pub request_id: Option<String>,
    pub network_interface_sets: Option<Nested<RawItem>>,
    pub next_token: Option<String>,
}

/// The response to `AssignPrivateIpAddresses`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Assigned4Document {
    pub request_id: Option<String>,
    pub assigned_private_ip_addresses_set: Option<AssignedSetDocument>,
}

/// The IPv4 addresses that `AssignPrivateIpAddresses` reports as assigned to the ENI.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AssignedSetDocument {
    pub private_ip_set: Option<Nested<String>>,
}

/// The response to `AssignIpv6Addresses`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Assigned6Document {
    pub request_id: Option<String>,
    pub ipv6_sets: Option<Nested<String>>,
}
