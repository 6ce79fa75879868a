//! What Berth will find in an account before it changes anything there: which looks are allowed, which zones and vSwitches there
//! are, and what is missing. Only reads; whether changes are allowed only a change can show.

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

/// What Berth shall use there. Instances and groups are at most 100 each.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Question {
    /// Machines that will be nodes.
    pub instances: Vec<InstanceId>,
    /// Of pods; none = all of the instances' VPCs.
    pub vswitches: Vec<CloudVSwitchId>,
    /// Of pods' ENIs.
    pub security_groups: Vec<SecurityGroupId>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Seen {
    /// Each look that was made and how it ended; those that had nothing to look at are left out.
    pub rights: Vec<(Action, Result<(), Error>)>,
    /// Of those asked for, those that are there.
    pub instances: Vec<Instance>,
    pub types: Vec<InstanceTypeFacts>,
    /// Of those asked for, those that are there.
    pub vswitches: Vec<CloudVSwitch>,
    /// Of those asked for and the instances' own, those that are there.
    pub security_groups: Vec<SecurityGroup>,
    /// The blocks that those vSwitches reserve for prefixes.
    pub reservations: Vec<(CloudVSwitchId, IpNet)>,
    /// ENIs in the VPCs that were seen, whoever's, primary ones not counted.
    pub enis: usize,
    /// How many of those the account may have in the region; none = it could not be seen.
    pub eni_quota: Option<u64>,
    /// The key may see nothing outside it.
    pub resource_group: Option<ResourceGroupId>,
}

/// Something that stands in the way, or will.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// Whether Berth cannot work so; else it is advice.
    pub is_missing: bool,
    /// What, with the names of both sides, and what to do.
    pub message: String,
}

/// Looks at everything that the question names. Ends early at nothing: what cannot be seen is a right that is missing.
pub async fn look(cloud: &dyn Cloud, question: &Question) -> Seen {
    looks::look(cloud, question).await
}

/// An action as a RAM policy names it.
pub fn permission(action: Action) -> String {
    format!("{}:{}", Product::of(action).name(), action.name())
}

/// The message for permissions that the cloud denied.
pub(crate) fn lacking(permissions: &str) -> String {
    format!(
        "the credentials lack the RAM permission for {permissions}; attach Berth's policy, deploy/ram-policy.json, to their user or role; \
         if it is attached for one resource group, set ALIBABA_CLOUD_RESOURCE_GROUP_ID to that group"
    )
}

// === impl Seen ===

impl Seen {
    /// What stands in the way of what was asked; what is missing first.
    pub fn findings(&self, question: &Question) -> Vec<Finding> {
        findings::findings(self, question)
    }

    /// Whether these groups are of both types, so that no ENI can have them all.
    pub(crate) fn mixes_types(&self, groups: &[SecurityGroupId]) -> bool {
        let named = self
            .security_groups
            .iter()
            .filter(|group| groups.contains(&group.id));
        [true, false]
            .iter()
            .all(|kind| named.clone().any(|group| group.is_advanced == Some(*kind)))
    }

    /// Actions whose right cannot be seen without using it.
    pub fn untried() -> impl Iterator<Item = Action> {
        Action::ALL
            .into_iter()
            .filter(|action| !action.only_looks())
    }
}
