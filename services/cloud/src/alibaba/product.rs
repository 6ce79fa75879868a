//! Maps each API action to the Alibaba Cloud product that provides it.

use crate::call::Action;

/// The name of the account attribute that has the ENI quota, for the ECS action
/// `DescribeAccountAttributes`.
pub const ENI_QUOTA: &str = "max-elastic-network-interfaces";

/// An Alibaba Cloud product, whose API has its own endpoint and version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Product {
    /// Elastic Compute Service, which manages ENIs, instances and security groups.
    Ecs,
    /// Virtual Private Cloud, which manages vSwitches.
    Vpc,
    /// Security Token Service, which issues temporary credentials.
    Sts,
}

// === impl Product ===

impl Product {
    pub fn of(action: Action) -> Self {
        match action {
            Action::DescribeVSwitches | Action::ListVSwitchCidrReservations => Self::Vpc,
            Action::CreateNetworkInterface
            | Action::AttachNetworkInterface
            | Action::DetachNetworkInterface
            | Action::DeleteNetworkInterface
            | Action::DescribeNetworkInterfaces
            | Action::DescribeNetworkInterfaceAttribute
            | Action::AssignPrivateIpAddresses
            | Action::UnassignPrivateIpAddresses
            | Action::AssignIpv6Addresses
            | Action::UnassignIpv6Addresses
            | Action::ModifyNetworkInterfaceAttribute
            | Action::TagResources
            | Action::UntagResources
            | Action::DescribeInstanceTypes
            | Action::DescribeInstances
            | Action::DescribeSecurityGroups
            | Action::DescribeAccountAttributes => Self::Ecs,
        }
    }

    /// Returns the product's name as it appears in the host names of its endpoints.
    pub fn name(self) -> &'static str {
        match self {
            Self::Ecs => "ecs",
            Self::Vpc => "vpc",
            Self::Sts => "sts",
        }
    }

    /// Returns the API version that Berth uses, which is sent in the header `x-acs-version`.
    pub fn version(self) -> &'static str {
        match self {
            Self::Ecs => "2014-05-26",
            Self::Vpc => "2016-04-28",
            Self::Sts => "2015-04-01",
        }
    }
}
