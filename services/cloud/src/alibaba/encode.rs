//! Encodes a call as an API product, an action and parameters. The names and formats match the
//! official SDK (`alibabacloud_ecs20140526` 7.11.8 and `alibabacloud_vpc20160428` 7.2.2).
//! `tests/wire` compares them with that SDK's output.
//!
//! Every call lists its addresses explicitly, so that the cloud never picks an address by itself.
//! For that reason, no code here can write `SecondaryPrivateIpAddressCount`, `Ipv6AddressCount` or
//! a prefix.

mod change;
mod look;
#[cfg(test)]
pub(super) mod tests;

use crate::alibaba::parameters::Parameters;
use crate::alibaba::product::Product;
use crate::call::{ADDRESSES_PER_CALL, Call, IPV4_PER_ASSIGN};
use crate::error::{Cause, Error};
use crate::id::RegionId;

/// An encoded API request, before it is signed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// The API that the request is sent to.
    pub product: Product,
    /// The action's name, which is sent in the header `x-acs-action`.
    pub action: &'static str,
    /// The action's parameters. They are sent in the URL's query string, and the body is empty.
    pub parameters: Parameters,
}

/// A message that explains why a call cannot be encoded.
type Refusal = String;

/// Encodes a call as a request for the given region.
///
/// Fails with [`Cause::Invalid`] if a list is longer than the API allows, or if a required list is
/// empty. Empty lists of addresses or instances are rejected so that the cloud cannot interpret
/// them as "all".
pub fn encode(call: &Call, region: &RegionId) -> Result<Request, Error> {
    let action = call.action();
    let parameters =
        parameters_of(call, region).map_err(|why| Error::of(action.name(), Cause::Invalid, why))?;
    Ok(Request {
        product: Product::of(action),
        action: action.name(),
        parameters,
    })
}

fn parameters_of(call: &Call, region: &RegionId) -> Result<Parameters, Refusal> {
    let mut parameters = match call {
        Call::CreateNetworkInterface(create) => change::create(create)?,
        Call::AttachNetworkInterface(attachment) | Call::DetachNetworkInterface(attachment) => {
            change::attachment(attachment)
        }
        Call::DeleteNetworkInterface { eni } => change::eni_parameters(eni),
        Call::AssignPrivateIpAddresses {
            eni,
            addresses,
            token,
        } => change::assign(eni, "PrivateIpAddress", addresses, IPV4_PER_ASSIGN, token)?,
        Call::UnassignPrivateIpAddresses { eni, addresses } => {
            change::unassign(eni, "PrivateIpAddress", addresses)?
        }
        Call::AssignIpv6Addresses {
            eni,
            addresses,
            token,
        } => change::assign(eni, "Ipv6Address", addresses, ADDRESSES_PER_CALL, token)?,
        Call::UnassignIpv6Addresses { eni, addresses } => {
            change::unassign(eni, "Ipv6Address", addresses)?
        }
        Call::ModifyNetworkInterfaceAttribute {
            eni,
            security_groups,
            delete_on_release,
        } => change::modify(eni, security_groups, *delete_on_release)?,
        Call::TagResources { eni, tags } => change::tag(eni, tags)?,
        Call::UntagResources { eni, keys } => change::untag(eni, keys)?,
        Call::DescribeNetworkInterfaces(describe) => look::enis(describe)?,
        Call::DescribeNetworkInterfaceAttribute { eni } => change::eni_parameters(eni),
        // Return early, because this is the only action without a `RegionId` parameter. It applies
        // to the endpoint's region.
        Call::DescribeInstanceTypes { types, page } => {
            return look::instance_types(types, page.as_deref());
        }
        Call::DescribeInstances { instances } => look::instances(instances)?,
        Call::DescribeSecurityGroups { groups, vpc, page } => {
            look::security_groups(groups, vpc.as_ref(), page.as_deref())?
        }
        Call::DescribeAccountAttributes => look::account_attributes(),
        Call::DescribeVSwitches(describe) => look::vswitches(describe),
        Call::ListVSwitchCidrReservations {
            vswitch,
            is_ipv6,
            page,
        } => look::reservations(vswitch, *is_ipv6, page.as_deref()),
    };
    parameters.set("RegionId", region);
    Ok(parameters)
}

/// Checks that a list has at least one and at most `most` entries.
fn non_empty_and_at_most(what: &str, count: usize, most: usize) -> Result<(), Refusal> {
    match count {
        0 => Err(format!(
            "at least one {what} is required; if your pool or PodNetworking lists none, add one, otherwise report this as a \
            bug in Berth"
        )),
        _ => at_most(what, count, most),
    }
}

/// Checks that a list has at most `most` entries.
fn at_most(what: &str, count: usize, most: usize) -> Result<(), Refusal> {
    if count > most {
        return Err(format!(
            "the cloud API call has {count} {what} entries, but at most {most} are allowed; if the list comes from your command or \
             settings, shorten it, otherwise report this as a bug in Berth"
        ));
    }
    Ok(())
}
