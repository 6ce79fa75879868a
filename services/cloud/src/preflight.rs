//! Checks a cloud account before Berth changes anything in it: which queries are permitted, which
//! zones and vSwitches exist, and what is missing.
//!
//! It makes only read-only calls, so it cannot check the permissions for calls that change
//! something.

mod findings;
mod looks;

use crate::alibaba::product::Product;
use crate::call::Action;
use crate::error::Error;
use crate::id::{CloudVSwitchId, InstanceId, ResourceGroupId, SecurityGroupId};
use crate::instance_type::InstanceTypeFacts;
use crate::provider::Cloud;
use crate::vswitch::{CloudVSwitch, Instance, SecurityGroup};
use ipnet::IpNet;

/// The cloud resources that Berth is going to use, and that preflight should check. There may be at
/// most 100 instances and 100 security groups.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Question {
    /// The instances that will be nodes.
    pub instances: Vec<InstanceId>,
    /// The vSwitches for pods. An empty list means all vSwitches in the instances' VPCs.
    pub vswitches: Vec<CloudVSwitchId>,
    /// The security groups for the pods' ENIs.
    pub security_groups: Vec<SecurityGroupId>,
}

/// Everything that preflight has found in the cloud account.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Seen {
    /// The result of each API action that preflight tried. An action is omitted if there was no
    /// resource to try it on.
    pub rights: Vec<(Action, Result<(), Error>)>,
    /// The requested instances that exist.
    pub instances: Vec<Instance>,
    pub types: Vec<InstanceTypeFacts>,
    /// The requested vSwitches that exist.
    pub vswitches: Vec<CloudVSwitch>,
    /// The security groups that exist, among the requested ones and those of the instances.
    pub security_groups: Vec<SecurityGroup>,
    /// The CIDR blocks that these vSwitches reserve for prefixes.
    pub reservations: Vec<(CloudVSwitchId, IpNet)>,
    /// The number of ENIs in the VPCs that were found, regardless of their owner. Primary ENIs are
    /// not counted.
    pub enis: usize,
    /// The account's quota of ENIs in the region, not counting primary ENIs. `None` if the quota
    /// could not be read.
    pub eni_quota: Option<u64>,
    /// The configured resource group, if any. The credentials may be unable to see anything outside
    /// it.
    pub resource_group: Option<ResourceGroupId>,
}

/// A problem that preflight has found in the cloud account.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// True if Berth cannot work until this is fixed, and false if it is only advice.
    pub is_missing: bool,
    /// A message that describes the problem, names the resources involved, and gives the remedy.
    pub message: String,
}

/// Queries all resources that `question` names. A failed query does not stop the others, and is
/// recorded in [`Seen::rights`].
pub async fn inspect(cloud: &dyn Cloud, question: &Question) -> Seen {
    looks::inspect(cloud, question).await
}

/// Returns the action's name as it is written in a RAM (access control) policy, such as
/// `ecs:DescribeInstances`.
pub fn permission(action: Action) -> String {
    format!("{}:{}", Product::of(action).name(), action.name())
}

/// Returns the error message for credentials that lack these permissions.
pub(crate) fn missing_permission_message(permissions: &str) -> String {
    format!(
        "the credentials lack the RAM permission for {permissions}; attach Berth's policy, deploy/ram-policy.json, to their user or role; \
         if it is attached for one resource group, set ALIBABA_CLOUD_RESOURCE_GROUP_ID to that group"
    )
}

// === impl Seen ===

impl Seen {
    /// Returns the problems with the resources in `question`. Those that keep Berth from working
    /// come first.
    pub fn findings(&self, question: &Question) -> Vec<Finding> {
        findings::findings(self, question)
    }

    /// Returns true if these security groups include both basic and advanced ones. No ENI can have
    /// both types.
    pub(crate) fn mixes_types(&self, groups: &[SecurityGroupId]) -> bool {
        let named = self
            .security_groups
            .iter()
            .filter(|group| groups.contains(&group.id));
        [true, false]
            .iter()
            .all(|kind| named.clone().any(|group| group.is_advanced == Some(*kind)))
    }

    /// Returns the actions that preflight does not try, because their permissions can only be
    /// checked by changing something.
    pub fn untried() -> impl Iterator<Item = Action> {
        Action::ALL
            .into_iter()
            .filter(|action| !action.is_read_only())
    }
}
