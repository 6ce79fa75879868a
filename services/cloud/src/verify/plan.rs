//! Determines the resources that a verification run will use, and checks that its instance is a
//! spare one. This makes only read-only calls.

use super::api::Api;
use super::behaviours::{BEHAVIOURS, Behaviour};
use crate::call::{ADDRESSES_PER_CALL, DescribeNetworkInterfaces};
use crate::conductor::TAG_CLUSTER;
use crate::eni::{Eni, EniKind};
use crate::error::Error;
use crate::id::{CloudVSwitchId, EniId, InstanceId, SecurityGroupId};
use crate::instance_type::InstanceTypeFacts;
use crate::preflight::{self, Question};
use crate::vswitch::{CloudVSwitch, Instance, InstanceStatus};
use ipnet::IpNet;
use std::collections::BTreeSet;
use std::net::IpAddr;

/// The tag that marks every test ENI. Its value is the spare instance's ID.
pub const TAG: &str = "berth-verify";
/// The number of free addresses that the verification needs in the vSwitch. It covers one call with
/// the maximum number of addresses, two primary addresses, and the vSwitch's first and last usable
/// address.
const FREE_ADDRESSES_MIN: u64 = ADDRESSES_PER_CALL as u64 + 4;

/// The resources that the user has chosen for the verification.
#[derive(Clone, Debug)]
pub struct Target {
    pub instance: InstanceId,
    /// The vSwitch for the test ENIs, or `None` to use the instance's vSwitch.
    pub vswitch: Option<CloudVSwitchId>,
    /// The security groups for the test ENIs. If this is empty, the instance's groups are used.
    pub security_groups: Vec<SecurityGroupId>,
}

#[derive(Debug)]
pub struct Plan {
    pub instance: Instance,
    pub limits: InstanceTypeFacts,
    pub vswitch: CloudVSwitch,
    pub security_groups: Vec<SecurityGroupId>,
    /// The test ENIs that an earlier run on this instance left behind. They are deleted first.
    pub leftovers: BTreeSet<EniId>,
    pub behaviours: Vec<&'static Behaviour>,
    pub(super) primary: Eni,
    /// The addresses that the VPC's existing ENIs use.
    used: BTreeSet<IpAddr>,
    /// The IP prefixes of the VPC's existing ENIs, and the vSwitch's reserved blocks.
    blocks: Vec<IpNet>,
}

/// The reason why the verification cannot run, with its remedy.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Refusal(String);

// === impl Plan ===

impl Plan {
    /// Plans a verification run on the target instance, using only read-only calls.
    ///
    /// # Errors
    /// Fails if preflight finds a blocking problem, the instance is in use, or the vSwitch does not
    /// suit the instance.
    pub async fn new(api: Api<'_>, target: Target) -> Result<Self, Refusal> {
        let id = &target.instance;
        let question = Question {
            instances: vec![id.clone()],
            vswitches: Vec::from_iter(target.vswitch.clone()),
            security_groups: target.security_groups,
        };
        let seen = preflight::inspect(api.cloud, &question).await;
        if let Some(finding) = seen
            .findings(&question)
            .into_iter()
            .find(|finding| finding.is_missing)
        {
            return Err(Refusal(finding.message));
        }
        if seen.mixes_types(&question.security_groups) {
            return Err(Refusal(
                "no ENI can have both basic and advanced security groups; name groups of one type"
                    .into(),
            ));
        }
        let unseen = |what| {
            Refusal(format!(
                "the cloud does not show the {what} of {id}; use another instance"
            ))
        };
        let instance = seen
            .instances
            .into_iter()
            .find(|instance| instance.id == *id)
            .ok_or_else(|| unseen("state"))?;
        let limits = seen
            .types
            .into_iter()
            .find(|limits| limits.name == instance.instance_type)
            .ok_or_else(|| Refusal(format!("the cloud does not show the type of {id}; allow ecs:DescribeInstanceTypes for the whole account, or use another instance")))?;
        let attached = api
            .list(DescribeNetworkInterfaces {
                instance: Some(id.clone()),
                ..Default::default()
            })
            .await?;
        check_spare(&instance, &attached)?;
        let primary = attached
            .into_iter()
            .find(|eni| eni.kind == EniKind::Primary)
            .ok_or_else(|| unseen("primary ENI"))?;
        let wanted = target.vswitch.as_ref().unwrap_or(&primary.vswitch);
        let vswitch = seen
            .vswitches
            .into_iter()
            .find(|vswitch| vswitch.id == *wanted)
            .ok_or_else(|| unseen("vSwitch"))?;
        let groups = if question.security_groups.is_empty() {
            &primary.security_groups
        } else {
            &question.security_groups
        };
        let security_groups = Vec::from_iter(BTreeSet::from_iter(groups.clone()));
        let enis = api.list_vpc(&vswitch.vpc).await?;
        let leftovers = test_enis(&enis, id);
        // Accept a nearly full vSwitch if an earlier run left test ENIs behind, because deleting
        // them may free enough addresses.
        if vswitch.available < FREE_ADDRESSES_MIN && leftovers.is_empty() {
            return Err(Refusal(format!(
                "vSwitch {wanted} has fewer than {FREE_ADDRESSES_MIN} free addresses; name another with --vswitch"
            )));
        }
        let used = enis
            .iter()
            .filter(|eni| !leftovers.contains(&eni.id))
            .flat_map(Eni::addresses)
            .collect();
        let reserved = seen.reservations.iter().map(|(_, block)| block);
        let blocks = enis
            .iter()
            .flat_map(|eni| &eni.prefixes)
            .chain(reserved)
            .copied()
            .collect();
        Ok(Self {
            instance,
            limits,
            vswitch,
            security_groups,
            leftovers,
            behaviours: BEHAVIOURS.iter().collect(),
            primary,
            used,
            blocks,
        })
    }

    pub(super) fn is_used(&self, address: IpAddr) -> bool {
        self.used.contains(&address) || self.blocks.iter().any(|block| block.contains(&address))
    }
}

impl From<Error> for Refusal {
    fn from(error: Error) -> Self {
        Self(error.to_string())
    }
}

fn check_spare(Instance { id, status, .. }: &Instance, attached: &[Eni]) -> Result<(), Refusal> {
    if *status != InstanceStatus::Running {
        return Err(Refusal(format!(
            "instance {id} is {status}; start it, or use another"
        )));
    }
    let own = test_enis(attached, id);
    for eni in attached.iter().filter(|eni| !own.contains(&eni.id)) {
        let sign = match eni.kind {
            EniKind::Primary if eni.secondary.is_empty() => continue,
            EniKind::Primary => "secondary addresses on",
            _ => "the secondary ENI",
        };
        return Err(Refusal(format!(
            "instance {id} is in use: it has {sign} {}; use a spare instance that is in no cluster",
            eni.id
        )));
    }
    Ok(())
}

pub(super) fn description(instance: &InstanceId) -> String {
    format!("made by berthctl cloud verify on {instance}")
}

/// Returns the IDs of the test ENIs that were created for this instance. They are recognized by
/// their tag. Their description is checked too, in case the cloud has dropped the tag.
pub(super) fn test_enis(enis: &[Eni], instance: &InstanceId) -> BTreeSet<EniId> {
    let is_marked = |eni: &&Eni| {
        eni.tags
            .get(TAG)
            .is_some_and(|value| value == instance.as_str())
            || eni.description == description(instance)
    };
    let marked = enis
        .iter()
        .filter(is_marked)
        .filter(|eni| eni.kind != EniKind::Primary && !eni.tags.contains_key(TAG_CLUSTER));
    marked.map(|eni| eni.id.clone()).collect()
}
