//! The ECS and VPC API actions that Berth uses. Every call lists its addresses explicitly, because
//! only the ledger may choose an address.

use crate::eni::{EniKind, EniStatus, Tags};
use crate::id::*;
use crate::token::ClientToken;
use std::net::{Ipv4Addr, Ipv6Addr};

/// The maximum number of addresses in one call. The cloud imposes this limit on IPv6 addresses, and
/// on calls for a detached ENI. Berth also applies it when unassigning.
pub const ADDRESSES_PER_CALL: usize = 10;
/// The maximum number of IPv4 addresses that Berth assigns in one call. For an attached ENI, the
/// cloud has no per-call limit, only the instance type's limit per ENI (ECS API,
/// `PrivateIpAddress.N`).
pub const IPV4_PER_ASSIGN: usize = 50;
/// The maximum number of ENIs that a query by tags returns over all its pages. Further matches are
/// omitted without any indication (ECS API, `Tag.N.Value`).
pub const ENIS_BY_TAGS: usize = 1_000;
/// The maximum number of ENI IDs in one DescribeNetworkInterfaces call.
pub const ENIS_PER_CALL: usize = 100;

/// One call to the cloud API. The client adds the region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Call {
    /// Creates an ENI, which is not attached at first.
    CreateNetworkInterface(CreateNetworkInterface),
    /// Attaches an ENI to an instance, or to the instance's trunk ENI. This is asynchronous, so the
    /// ENI is `Attaching` at first.
    AttachNetworkInterface(Attachment),
    /// Detaches an ENI from an instance. This is asynchronous, so the ENI is `Detaching` at first.
    DetachNetworkInterface(Attachment),
    /// Deletes a detached ENI. This is asynchronous.
    DeleteNetworkInterface { eni: EniId },
    /// Lists one page of ENIs.
    DescribeNetworkInterfaces(DescribeNetworkInterfaces),
    /// Describes a single ENI. This is a cheap way to poll an operation in progress.
    DescribeNetworkInterfaceAttribute { eni: EniId },
    /// Assigns secondary IPv4 addresses to an ENI.
    AssignPrivateIpAddresses {
        /// The ENI that gets the addresses.
        eni: EniId,
        /// The addresses to assign, at most [`IPV4_PER_ASSIGN`].
        addresses: Vec<Ipv4Addr>,
        /// The idempotency token. A retry of the same call must use the same token.
        token: ClientToken,
    },
    /// Unassigns secondary IPv4 addresses from an ENI.
    UnassignPrivateIpAddresses {
        eni: EniId,
        /// The addresses to unassign, at most [`ADDRESSES_PER_CALL`].
        addresses: Vec<Ipv4Addr>,
    },
    /// Assigns IPv6 addresses to an ENI.
    AssignIpv6Addresses {
        /// The ENI that gets the addresses.
        eni: EniId,
        /// The addresses to assign, at most [`ADDRESSES_PER_CALL`].
        addresses: Vec<Ipv6Addr>,
        /// The idempotency token. A retry of the same call must use the same token.
        token: ClientToken,
    },
    /// Unassigns IPv6 addresses from an ENI.
    UnassignIpv6Addresses {
        eni: EniId,
        /// The addresses to unassign, at most [`ADDRESSES_PER_CALL`].
        addresses: Vec<Ipv6Addr>,
    },
    /// Changes an ENI's settings. At least one setting must be given.
    ModifyNetworkInterfaceAttribute {
        eni: EniId,
        /// The ENI's new security groups. An empty list leaves them unchanged.
        security_groups: Vec<SecurityGroupId>,
        /// Whether the ENI is deleted together with its instance. `None` leaves this unchanged.
        delete_on_release: Option<bool>,
    },
    /// Adds tags to an ENI, or changes their values. Its other tags are kept.
    TagResources { eni: EniId, tags: Tags },
    /// Removes tags from an ENI. It is not an error if the ENI lacks one of them.
    UntagResources { eni: EniId, keys: Vec<String> },
    /// Lists one page of instance types, with their ENI and address limits.
    DescribeInstanceTypes {
        /// The instance types to describe, at most 10. An empty list means all types.
        types: Vec<InstanceTypeName>,
        /// The continuation token from the previous page, or `None` for the first page.
        page: Option<String>,
    },
    /// Describes instances, including their type, zone and status.
    DescribeInstances {
        /// The instances to describe, at most 100.
        instances: Vec<InstanceId>,
    },
    /// Lists one page of security groups, which shows whether they exist and which VPC they are in.
    DescribeSecurityGroups {
        /// The security groups to describe, at most 100. An empty list means all groups of the VPC.
        groups: Vec<SecurityGroupId>,
        /// The VPC to list groups from, or `None` for any VPC.
        vpc: Option<VpcId>,
        /// The continuation token from the previous page, or `None` for the first page.
        page: Option<String>,
    },
    /// Queries the account's ENI quota in the region.
    DescribeAccountAttributes,
    /// Lists one page of vSwitches, with their CIDRs, zones and numbers of free addresses.
    DescribeVSwitches(DescribeVSwitches),
    /// Lists one page of the CIDR blocks that a vSwitch reserves for prefixes, for one IP family.
    ListVSwitchCidrReservations {
        vswitch: CloudVSwitchId,
        is_ipv6: bool,
        /// The continuation token from the previous page, or `None` for the first page.
        page: Option<String>,
    },
}

/// The parameters for creating an ENI.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreateNetworkInterface {
    pub vswitch: CloudVSwitchId,
    /// The kind of ENI to create, which must be `Secondary` or `Trunk`.
    pub kind: EniKind,
    /// The ENI's security groups. There must be from 1 to 10.
    pub security_groups: Vec<SecurityGroupId>,
    /// The ENI's resource group. With `None`, the client's configured group is used, or else the
    /// account's default.
    pub resource_group: Option<ResourceGroupId>,
    /// The ENI's primary IPv4 address.
    pub primary: Ipv4Addr,
    /// The secondary IPv4 addresses, at most nine. They do not include the primary address.
    pub secondary: Vec<Ipv4Addr>,
    /// The IPv6 addresses, at most [`ADDRESSES_PER_CALL`].
    pub ipv6: Vec<Ipv6Addr>,
    /// True if the ENI should be deleted together with the instance that it is attached to.
    pub delete_on_release: bool,
    /// A description that is shown in the cloud's console.
    pub description: String,
    /// The ENI's tags. They identify its cluster and the job that created it, so that Berth can
    /// find it again.
    pub tags: Tags,
    /// The idempotency token. A retry of the same call must use the same token.
    pub token: ClientToken,
}

/// The parameters for attaching an ENI to an instance, or detaching it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attachment {
    pub eni: EniId,
    pub instance: InstanceId,
    /// The trunk ENI that this ENI is a member of, or `None` if it is attached directly to the
    /// instance.
    pub trunk: Option<EniId>,
}

/// The filters for listing ENIs. An ENI is listed only if it matches all filters that are set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DescribeNetworkInterfaces {
    /// The IDs of the ENIs to list, at most [`ENIS_PER_CALL`]. An empty list matches any ENI.
    pub enis: Vec<EniId>,
    pub vpc: Option<VpcId>,
    pub vswitch: Option<CloudVSwitchId>,
    pub instance: Option<InstanceId>,
    pub resource_group: Option<ResourceGroupId>,
    /// Lists only the ENI with this primary address.
    pub primary: Option<Ipv4Addr>,
    pub kind: Option<EniKind>,
    /// Lists only ENIs with this status.
    pub status: Option<EniStatus>,
    /// Lists only ENIs that have all of these tags.
    pub tags: Tags,
    /// The continuation token from the previous page, or `None` for the first page.
    pub page: Option<String>,
}

/// The filters for listing vSwitches. A vSwitch is listed only if it matches all filters that are
/// set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DescribeVSwitches {
    pub vswitch: Option<CloudVSwitchId>,
    pub vpc: Option<VpcId>,
    pub zone: Option<ZoneId>,
    /// The page number, starting at 1. The value 0 also means the first page.
    pub page: u32,
}

/// The API action of a [`Call`], without its parameters. Its name is used in rate limits, metrics
/// and requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Action {
    CreateNetworkInterface,
    AttachNetworkInterface,
    DetachNetworkInterface,
    DeleteNetworkInterface,
    DescribeNetworkInterfaces,
    DescribeNetworkInterfaceAttribute,
    AssignPrivateIpAddresses,
    UnassignPrivateIpAddresses,
    AssignIpv6Addresses,
    UnassignIpv6Addresses,
    ModifyNetworkInterfaceAttribute,
    TagResources,
    UntagResources,
    DescribeInstanceTypes,
    DescribeInstances,
    DescribeSecurityGroups,
    DescribeAccountAttributes,
    DescribeVSwitches,
    ListVSwitchCidrReservations,
}

// === impl Call ===

impl Call {
    /// Returns the call's API action.
    pub fn action(&self) -> Action {
        match self {
            Self::CreateNetworkInterface(_) => Action::CreateNetworkInterface,
            Self::AttachNetworkInterface(_) => Action::AttachNetworkInterface,
            Self::DetachNetworkInterface(_) => Action::DetachNetworkInterface,
            Self::DeleteNetworkInterface { .. } => Action::DeleteNetworkInterface,
            Self::DescribeNetworkInterfaces(_) => Action::DescribeNetworkInterfaces,
            Self::DescribeNetworkInterfaceAttribute { .. } => {
                Action::DescribeNetworkInterfaceAttribute
            }
            Self::AssignPrivateIpAddresses { .. } => Action::AssignPrivateIpAddresses,
            Self::UnassignPrivateIpAddresses { .. } => Action::UnassignPrivateIpAddresses,
            Self::AssignIpv6Addresses { .. } => Action::AssignIpv6Addresses,
            Self::UnassignIpv6Addresses { .. } => Action::UnassignIpv6Addresses,
            Self::ModifyNetworkInterfaceAttribute { .. } => Action::ModifyNetworkInterfaceAttribute,
            Self::TagResources { .. } => Action::TagResources,
            Self::UntagResources { .. } => Action::UntagResources,
            Self::DescribeInstanceTypes { .. } => Action::DescribeInstanceTypes,
            Self::DescribeInstances { .. } => Action::DescribeInstances,
            Self::DescribeSecurityGroups { .. } => Action::DescribeSecurityGroups,
            Self::DescribeAccountAttributes => Action::DescribeAccountAttributes,
            Self::DescribeVSwitches(_) => Action::DescribeVSwitches,
            Self::ListVSwitchCidrReservations { .. } => Action::ListVSwitchCidrReservations,
        }
    }
}

// === impl Action ===

impl Action {
    /// All actions, in the order of the variants of [`Call`].
    pub const ALL: [Self; 19] = [
        Self::CreateNetworkInterface,
        Self::AttachNetworkInterface,
        Self::DetachNetworkInterface,
        Self::DeleteNetworkInterface,
        Self::DescribeNetworkInterfaces,
        Self::DescribeNetworkInterfaceAttribute,
        Self::AssignPrivateIpAddresses,
        Self::UnassignPrivateIpAddresses,
        Self::AssignIpv6Addresses,
        Self::UnassignIpv6Addresses,
        Self::ModifyNetworkInterfaceAttribute,
        Self::TagResources,
        Self::UntagResources,
        Self::DescribeInstanceTypes,
        Self::DescribeInstances,
        Self::DescribeSecurityGroups,
        Self::DescribeAccountAttributes,
        Self::DescribeVSwitches,
        Self::ListVSwitchCidrReservations,
    ];

    /// Returns the action's name in the cloud API.
    pub fn name(self) -> &'static str {
        match self {
            Self::CreateNetworkInterface => "CreateNetworkInterface",
            Self::AttachNetworkInterface => "AttachNetworkInterface",
            Self::DetachNetworkInterface => "DetachNetworkInterface",
            Self::DeleteNetworkInterface => "DeleteNetworkInterface",
            Self::DescribeNetworkInterfaces => "DescribeNetworkInterfaces",
            Self::DescribeNetworkInterfaceAttribute => "DescribeNetworkInterfaceAttribute",
            Self::AssignPrivateIpAddresses => "AssignPrivateIpAddresses",
            Self::UnassignPrivateIpAddresses => "UnassignPrivateIpAddresses",
            Self::AssignIpv6Addresses => "AssignIpv6Addresses",
            Self::UnassignIpv6Addresses => "UnassignIpv6Addresses",
            Self::ModifyNetworkInterfaceAttribute => "ModifyNetworkInterfaceAttribute",
            Self::TagResources => "TagResources",
            Self::UntagResources => "UntagResources",
            Self::DescribeInstanceTypes => "DescribeInstanceTypes",
            Self::DescribeInstances => "DescribeInstances",
            Self::DescribeSecurityGroups => "DescribeSecurityGroups",
            Self::DescribeAccountAttributes => "DescribeAccountAttributes",
            Self::DescribeVSwitches => "DescribeVSwitches",
            Self::ListVSwitchCidrReservations => "ListVSwitchCidrReservations",
        }
    }

    /// Returns the action with this API name, if Berth uses it.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|action| action.name() == name)
    }

    /// Returns true if the action only reads, and changes nothing in the cloud.
    pub fn is_read_only(self) -> bool {
        matches!(
            self,
            Self::DescribeNetworkInterfaces
                | Self::DescribeNetworkInterfaceAttribute
                | Self::DescribeInstanceTypes
                | Self::DescribeInstances
                | Self::DescribeSecurityGroups
                | Self::DescribeAccountAttributes
                | Self::DescribeVSwitches
                | Self::ListVSwitchCidrReservations
        )
    }
}
