//! The JSON structures of responses about instance types, instances, security groups and vSwitches.

use super::{Nested, RawItem};
use serde::Deserialize;

/// The response to `DescribeInstanceTypes`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct InstanceTypesDocument {
    pub request_id: Option<String>,
    pub instance_types: Option<Nested<RawItem>>,
    pub next_token: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct InstanceTypeDocument {
    pub instance_type_id: Option<String>,
    pub eni_quantity: Option<u32>,
    pub eni_total_quantity: Option<u32>,
    pub eni_private_ip_address_quantity: Option<u32>,
    pub eni_ipv6_address_quantity: Option<u32>,
    pub eni_trunk_supported: Option<bool>,
    pub eri_quantity: Option<u32>,
}

/// The response to `DescribeInstances`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct InstancesDocument {
    pub request_id: Option<String>,
    pub instances: Option<Nested<RawItem>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct InstanceDocument {
    pub instance_id: Option<String>,
    pub instance_type: Option<String>,
    pub zone_id: Option<String>,
    pub status: Option<String>,
    pub security_group_ids: Nested<String>,
    pub vpc_attributes: Option<VpcAttributesDocument>,
}

/// The VPC that an instance is in.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct VpcAttributesDocument {
    pub vpc_id: Option<String>,
}

/// The response to `DescribeSecurityGroups`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct SecurityGroupsDocument {
    pub request_id: Option<String>,
    pub security_groups: Option<Nested<RawItem>>,
    pub next_token: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct SecurityGroupDocument {
    pub security_group_id: Option<String>,
    pub security_group_type: Option<String>,
    pub vpc_id: Option<String>,
}

/// The response to `DescribeAccountAttributes`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AccountAttributesDocument {
    pub request_id: Option<String>,
    pub account_attribute_items: Option<Nested<AccountAttributeDocument>>,
}

/// One attribute of the cloud account, such as its ENI quota.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AccountAttributeDocument {
    pub attribute_name: Option<String>,
    pub attribute_values: Option<Nested<AttributeValueDocument>>,
}

/// The value of an account attribute. Numbers are sent as strings.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AttributeValueDocument {
    pub value: Option<String>,
}

/// The response to `DescribeVSwitches`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct VSwitchesDocument {
    pub request_id: Option<String>,
    #[serde(rename = "VSwitches")]
    pub vswitches: Option<Nested<RawItem>>,
    pub page_number: Option<u32>,
    pub page_size: Option<u32>,
    pub total_count: Option<u32>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct VSwitchDocument {
    #[serde(rename = "VSwitchId")]
    pub vswitch_id: Option<String>,
    #[serde(rename = "VSwitchName")]
    pub vswitch_name: Option<String>,
    pub vpc_id: Option<String>,
    pub zone_id: Option<String>,
    pub cidr_block: Option<String>,
    pub ipv6_cidr_block: Option<String>,
    pub available_ip_address_count: Option<u64>,
}

/// The response to `ListVSwitchCidrReservations`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ReservationsDocument {
    pub request_id: Option<String>,
    #[serde(rename = "VSwitchCidrReservations")]
    pub reservations: Option<Vec<RawItem>>,
    pub next_token: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ReservationDocument {
    #[serde(rename = "VSwitchCidrReservationCidr")]
    pub cidr: Option<String>,
    pub status: Option<String>,
}
