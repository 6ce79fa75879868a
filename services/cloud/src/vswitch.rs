//! vSwitches, instances and security groups, as the cloud API describes them.

use crate::id::*;
use std::fmt;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CloudVSwitch {
    pub id: CloudVSwitchId,
    /// The vSwitch's name, which may be empty.
    pub name: String,
    pub vpc: VpcId,
    pub zone: ZoneId,
    /// The vSwitch's IPv4 CIDR, in the cloud's format.
    pub cidr: String,
    /// The vSwitch's IPv6 CIDR, if it has one.
    pub ipv6_cidr: Option<String>,
    /// The number of free IPv4 addresses. The cloud's count may be slightly out of date.
    pub available: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Instance {
    pub id: InstanceId,
    pub instance_type: InstanceTypeName,
    pub zone: ZoneId,
    pub vpc: Option<VpcId>,
    /// The security groups of the instance's primary ENI.
    pub security_groups: Vec<SecurityGroupId>,
    pub status: InstanceStatus,
}

/// An instance's status in the cloud API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InstanceStatus {
    Running,
    Stopped,
    /// Any other status, such as `Stopping`, in the cloud's spelling.
    Other(String),
}

impl From<&str> for InstanceStatus {
    fn from(text: &str) -> Self {
        match text {
            "Running" => Self::Running,
            "Stopped" => Self::Stopped,
            other => Self::Other(other.to_owned()),
        }
    }
}

impl fmt::Display for InstanceStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Running => "Running",
            Self::Stopped => "Stopped",
            Self::Other(text) => text,
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SecurityGroup {
    pub id: SecurityGroupId,
    /// Whether this is an advanced security group, or `None` if the cloud did not report its type.
    /// An advanced group isolates its members, and cannot be used in a rule together with another
    /// group.
    pub is_advanced: Option<bool>,
    pub vpc: Option<VpcId>,
}
