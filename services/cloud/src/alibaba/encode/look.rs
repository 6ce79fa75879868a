//! Encodes the parameters of the read-only API calls.

use super::{Refusal, at_most, change, non_empty_and_at_most};
use crate::alibaba::parameters::Parameters;
use crate::alibaba::product::ENI_QUOTA;
use crate::call::{DescribeNetworkInterfaces, DescribeVSwitches, ENIS_PER_CALL};
use crate::eni::{EniKind, EniStatus};
use crate::id::{CloudVSwitchId, InstanceId, InstanceTypeName, SecurityGroupId, VpcId};

/// The page size for DescribeNetworkInterfaces, which is the maximum that the API allows.
const ENIS_ON_PAGE: usize = 500;
/// The page size for DescribeInstanceTypes. Every version of the API supports 100, although the
/// newest allows 1600.
const TYPES_ON_PAGE: usize = 100;
/// The maximum number of instance types that one call may list.
const TYPES_PER_CALL: usize = 10;
/// The maximum number of instances that one call may list, which is also the maximum page size.
const INSTANCES_PER_CALL: usize = 100;
/// The maximum number of security groups that one call may list, which is also the maximum page
/// size.
const GROUPS_PER_CALL: usize = 100;
/// The page size for DescribeVSwitches, which is the maximum that the API allows.
const VSWITCHES_ON_PAGE: u32 = 50;
/// The page size for ListVSwitchCidrReservations, which is the maximum that the API allows.
const RESERVATIONS_ON_PAGE: usize = 100;

pub(super) fn enis(describe: &DescribeNetworkInterfaces) -> Result<Parameters, Refusal> {
    at_most("ENI", describe.enis.len(), ENIS_PER_CALL)?;
    at_most("tag", describe.tags.len(), change::TAGS)?;
    if describe.kind == Some(EniKind::Other) || describe.status == Some(EniStatus::Other) {
        return Err("cannot filter the cloud's list of ENIs by an unknown type or status; this is a bug, please report it".to_owned());
    }
    let mut parameters = Parameters::default();
    parameters.list("NetworkInterfaceId", &describe.enis);
    parameters.set_if_some("VpcId", describe.vpc.as_ref());
    parameters.set_if_some("VSwitchId", describe.vswitch.as_ref());
    parameters.set_if_some("InstanceId", describe.instance.as_ref());
    parameters.set_if_some("ResourceGroupId", describe.resource_group.as_ref());
    parameters.set_if_some("PrimaryIpAddress", describe.primary);
    parameters.set_if_some("Type", describe.kind.map(EniKind::name));
    parameters.set_if_some("Status", describe.status.map(EniStatus::name));
    parameters.tags(&describe.tags);
    page(&mut parameters, ENIS_ON_PAGE, describe.page.as_deref());
    Ok(parameters)
}

pub(super) fn instance_types(
    types: &[InstanceTypeName],
    next: Option<&str>,
) -> Result<Parameters, Refusal> {
    at_most("instance type", types.len(), TYPES_PER_CALL)?;
    let mut parameters = Parameters::default();
    parameters.list("InstanceTypes", types);
    page(&mut parameters, TYPES_ON_PAGE, next);
    Ok(parameters)
}

pub(super) fn instances(instances: &[InstanceId]) -> Result<Parameters, Refusal> {
    non_empty_and_at_most("instance", instances.len(), INSTANCES_PER_CALL)?;
    let mut parameters = Parameters::default();
    parameters.json_list("InstanceIds", instances);
    // Set the page size to the maximum number of instances per call, so that the result always fits
    // on one page.
    page(&mut parameters, INSTANCES_PER_CALL, None);
    Ok(parameters)
}

pub(super) fn security_groups(
    groups: &[SecurityGroupId],
    vpc: Option<&VpcId>,
    next: Option<&str>,
) -> Result<Parameters, Refusal> {
    at_most("security group", groups.len(), GROUPS_PER_CALL)?;
    let mut parameters = Parameters::default();
    parameters.json_list("SecurityGroupIds", groups);
    parameters.set_if_some("VpcId", vpc);
    page(&mut parameters, GROUPS_PER_CALL, next);
    Ok(parameters)
}

pub(super) fn vswitches(describe: &DescribeVSwitches) -> Parameters {
    let mut parameters = Parameters::default();
    parameters.set_if_some("VSwitchId", describe.vswitch.as_ref());
    parameters.set_if_some("VpcId", describe.vpc.as_ref());
    parameters.set_if_some("ZoneId", describe.zone.as_ref());
    // DescribeVSwitches is the only action that uses page numbers instead of a continuation token.
    parameters.set("PageNumber", describe.page.max(1));
    parameters.set("PageSize", VSWITCHES_ON_PAGE);
    parameters
}

pub(super) fn reservations(
    vswitch: &CloudVSwitchId,
    is_ipv6: bool,
    next: Option<&str>,
) -> Parameters {
    let mut parameters = Parameters::default();
    parameters.set("VSwitchId", vswitch);
    parameters.set("IpVersion", if is_ipv6 { "IPv6" } else { "IPv4" });
    page(&mut parameters, RESERVATIONS_ON_PAGE, next);
    parameters
}

fn page(parameters: &mut Parameters, most: usize, next: Option<&str>) {
    parameters.set("MaxResults", most);
    parameters.set_if_some("NextToken", next);
}

/// Returns the parameters that request only the account's ENI quota, and no other attribute.
pub fn account_attributes() -> Parameters {
    let mut parameters = Parameters::default();
    parameters.list("AttributeName", [ENI_QUOTA]);
    parameters
}
