//! Keys whose policy is attached for one resource group (Resource Management, "Resource grouping and authorization").

use crate::request::Request;
use crate::world::World;

/// The parameters that name a resource, alone or as a list.
const RESOURCES: [&str; 7] = [
    "NetworkInterfaceId",
    "TrunkNetworkInstanceId",
    "InstanceId",
    "VSwitchId",
    "SecurityGroupId",
    "SecurityGroupIds",
    "ResourceId",
];

impl World {
    /// Empty = the default group.
    pub(super) fn resource_group_of(&self, id: &str) -> &str {
        if let Some(eni) = self.enis.get(id) {
            return &eni.resource_group;
        }
        let mut groups = self.setup.resource_groups.iter();
        groups
            .find(|(_, group)| group.resources.contains(id))
            .map_or("", |(name, _)| name)
    }

    /// Whether a list's filter by resource group lets this resource through.
    pub(super) fn is_in_listed_group(&self, id: &str, request: &Request) -> bool {
        request
            .text("ResourceGroupId")
            .is_none_or(|group| group == self.resource_group_of(id))
    }

    /// Whether the call stays within its key's resource group, if the key has one.
    pub(super) fn is_in_scope(&self, request: &Request) -> bool {
        let mut groups = self.setup.resource_groups.iter();
        let Some((name, group)) = groups.find(|(_, group)| group.keys.contains(&request.signer))
        else {
            return true;
        };
        let names_group = request.text("ResourceGroupId") == Some(name);
        let uses_own_resources = RESOURCES
            .iter()
            .flat_map(|parameter| {
                request
                    .list(parameter)
                    .into_iter()
                    .chain(request.text(parameter))
            })
            .all(|id| !self.exists(id) || self.resource_group_of(id) == name);
        match request.action.as_str() {
            action if group.account_rights.contains(action) => true,
            "DescribeInstanceTypes" | "DescribeAccountAttributes" => false,
            "DescribeNetworkInterfaces"
            | "DescribeInstances"
            | "DescribeSecurityGroups"
            | "DescribeVSwitches" => names_group,
            "CreateNetworkInterface" => names_group && uses_own_resources,
            _ => uses_own_resources,
        }
    }

    fn exists(&self, id: &str) -> bool {
        self.enis.contains_key(id)
            || self.instance(id).is_ok()
            || self.vswitch(id).is_ok()
            || self
                .setup
                .security_groups
                .iter()
                .any(|group| group.id == id)
    }
}
