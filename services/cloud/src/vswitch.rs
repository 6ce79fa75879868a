//! A vSwitch as the cloud shows it.

use crate::id::*;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CloudVSwitch {
    pub id: CloudVSwitchId,
    /// Its name; may be empty.
    pub name: String,
    pub vpc: VpcId,
    pub zone: ZoneId,
    /// Its IPv4 CIDR, as the cloud writes it.
    pub cidr: String,
    /// Its IPv6 CIDR, if it has one.
    pub ipv6_cidr: Option<String>,
    /// IPv4 addresses that are left, by the cloud's count of a moment ago.
    pub available: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Instance {
    pub id: InstanceId,
    pub instance_type: InstanceTypeName,
    pub zone: ZoneId,
    pub vpc: Option<VpcId>,
    /// Those of its primary ENI.
    pub security_groups: Vec<SecurityGroupId>,
    /// Whether it runs, as the cloud says: `Running`, `Stopped`, ...
    pub status: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SecurityGroup {
    pub id: SecurityGroupId,
    /// An advanced group isolates its members, and is in no rule together with another group. None = the cloud did not say.
    pub is_advanced: Option<bool>,
    pub vpc: Option<VpcId>,
}
