//! Encodes the parameters of the calls that modify cloud resources.

use super::{Refusal, at_most, non_empty_and_at_most};
use crate::alibaba::parameters::Parameters;
use crate::call::{ADDRESSES_PER_CALL, Attachment, CreateNetworkInterface};
use crate::eni::{EniKind, Tags};
use crate::id::{EniId, SecurityGroupId};
use crate::token::ClientToken;
use std::fmt::Display;

/// The maximum number of security groups per ENI, according to the ECS documentation ("Limits").
const SECURITY_GROUPS: usize = 10;
/// The maximum number of tags in one call. The API accepts `Tag.1` to `Tag.20`.
pub(super) const TAGS: usize = 20;

pub(super) fn create(create: &CreateNetworkInterface) -> Result<Parameters, Refusal> {
    let groups = create.security_groups.len();
    let all4 = create.secondary.len() + 1;
    non_empty_and_at_most("security group", groups, SECURITY_GROUPS)?;
    at_most("IPv4 address", all4, ADDRESSES_PER_CALL)?;
    at_most("IPv6 address", create.ipv6.len(), ADDRESSES_PER_CALL)?;
    at_most("tag", create.tags.len(), TAGS)?;
    let kind = match create.kind {
        EniKind::Secondary | EniKind::Trunk => create.kind.name(),
        // These kinds cannot be created directly. An ENI becomes a member by being attached to a
        // trunk, and a primary ENI comes with its instance.
        EniKind::Primary | EniKind::Member | EniKind::Other => {
            return Err(format!(
                "cannot create an ENI of type {:?}, only Secondary or Trunk; this is a bug, please report it",
                create.kind
            ));
        }
    };
    let mut parameters = Parameters::default();
    parameters.set("VSwitchId", &create.vswitch);
    parameters.set("InstanceType", kind);
    parameters.list("SecurityGroupIds", &create.security_groups);
    parameters.set_if_some("ResourceGroupId", create.resource_group.as_ref());
    parameters.set("PrimaryIpAddress", create.primary);
    parameters.list("PrivateIpAddress", &create.secondary);
    parameters.list("Ipv6Address", &create.ipv6);
    parameters.set("DeleteOnRelease", create.delete_on_release);
    // Turn off the cloud's source/destination check, as Terway (Alibaba Cloud's own CNI plugin)
    // does. The check would not affect Berth's own traffic, but it would cut off pods that act as
    // routers. Also, only some regions offer it. Berth's agent checks the pods' source addresses
    // instead. We set the value explicitly because the default depends on the account.
    parameters.set("SourceDestCheck", false);
    let description = Some(&create.description).filter(|text| !text.is_empty());
    parameters.set_if_some("Description", description);
    parameters.tags(&create.tags);
    parameters.set("ClientToken", &create.token);
    Ok(parameters)
}

pub(super) fn attachment(attachment: &Attachment) -> Parameters {
    let mut parameters = eni_parameters(&attachment.eni);
    parameters.set("InstanceId", &attachment.instance);
    // Despite its name, this parameter takes the ID of the trunk ENI, and not of an instance.
    parameters.set_if_some("TrunkNetworkInstanceId", attachment.trunk.as_ref());
    parameters
}

pub(super) fn eni_parameters(eni: &EniId) -> Parameters {
    let mut parameters = Parameters::default();
    parameters.set("NetworkInterfaceId", eni);
    parameters
}

pub(super) fn assign<A: Display>(
    eni: &EniId,
    name: &str,
    addresses: &[A],
    most: usize,
    token: &ClientToken,
) -> Result<Parameters, Refusal> {
    non_empty_and_at_most("address", addresses.len(), most)?;
    let mut parameters = eni_parameters(eni);
    parameters.list(name, addresses);
    parameters.set("ClientToken", token);
    Ok(parameters)
}

pub(super) fn unassign<A: Display>(
    eni: &EniId,
    name: &str,
    addresses: &[A],
) -> Result<Parameters, Refusal> {
    non_empty_and_at_most("address", addresses.len(), ADDRESSES_PER_CALL)?;
    let mut parameters = eni_parameters(eni);
    parameters.list(name, addresses);
    Ok(parameters)
}

pub(super) fn modify(
    eni: &EniId,
    groups: &[SecurityGroupId],
    delete_on_release: Option<bool>,
) -> Result<Parameters, Refusal> {
    if delete_on_release.is_none() || !groups.is_empty() {
        non_empty_and_at_most("security group", groups.len(), SECURITY_GROUPS)?;
    }
    let mut parameters = eni_parameters(eni);
    parameters.list("SecurityGroupId", groups);
    parameters.set_if_some("DeleteOnRelease", delete_on_release);
    Ok(parameters)
}

pub(super) fn tag(eni: &EniId, tags: &Tags) -> Result<Parameters, Refusal> {
    non_empty_and_at_most("tag", tags.len(), TAGS)?;
    let mut parameters = resource(eni);
    parameters.tags(tags);
    Ok(parameters)
}

pub(super) fn untag(eni: &EniId, keys: &[String]) -> Result<Parameters, Refusal> {
    non_empty_and_at_most("tag", keys.len(), TAGS)?;
    let mut parameters = resource(eni);
    parameters.list("TagKey", keys);
    Ok(parameters)
}

fn resource(eni: &EniId) -> Parameters {
    let mut parameters = Parameters::default();
    parameters.set("ResourceType", "eni");
    parameters.list("ResourceId", [eni]);
    parameters
}
