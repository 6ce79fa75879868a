//! The ENI and address limits of an instance type, as the cloud reports them.

use crate::id::InstanceTypeName;

/// The limits from `DescribeInstanceTypes` that matter for pod networking.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InstanceTypeFacts {
    pub name: InstanceTypeName,
    /// The maximum number of ENIs, including the primary one (`EniQuantity`).
    pub enis: u32,
    /// The maximum number of ENIs including trunk members (`EniTotalQuantity`). A value below
    /// `enis`, such as 0, means that the cloud did not report it.
    pub total_enis: u32,
    /// The maximum number of IPv4 addresses per ENI, including its primary address
    /// (`EniPrivateIpAddressQuantity`).
    pub addresses_per_eni: u32,
    /// The maximum number of IPv6 addresses per ENI (`EniIpv6AddressQuantity`).
    pub ipv6_per_eni: u32,
    /// True if the instance type supports trunk ENIs (`EniTrunkSupported`).
    pub can_trunk: bool,
    /// The maximum number of RDMA interfaces (`EriQuantity`).
    pub rdma_enis: u32,
}
