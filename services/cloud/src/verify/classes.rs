//! The checks for ENIs whose vSwitch or security groups differ from their instance's. The
//! `behaviours` module describes what each check expects.

use super::enis::has_groups;
use super::trial::{Checked, Trial, UNKNOWN, ensure, require};
use crate::call::Call;
use crate::id::SecurityGroupId;
use crate::reply::Body;

pub async fn own_vswitch(trial: &Trial<'_>) -> Checked {
    let vswitch = &trial.plan.vswitch.id;
    require(
        *vswitch != trial.plan.primary.vswitch,
        "it needs another vSwitch than the instance's; name one with --vswitch",
    )?;
    let eni = trial.create_attached(&[]).await?;
    ensure(
        eni.vswitch == *vswitch,
        format!("the ENI is in {}", eni.vswitch),
    )
}

pub async fn own_groups(trial: &Trial<'_>) -> Checked {
    let primary = &trial.plan.primary;
    let mut spec = trial.spec(&[])?;
    spec.security_groups
        .retain(|id| !primary.security_groups.contains(id));
    let groups = spec.security_groups.clone();
    require(
        !groups.is_empty(),
        "it needs a security group that the instance is not in; name one with --security-group",
    )?;
    let id = trial.create(spec).await?.id;
    let attached = trial.attach(&id, None).await?;
    ensure(
        has_groups(&attached, &groups),
        "the attach changed the ENI's security groups",
    )?;
    let detached = trial.detach(&id, None).await?;
    ensure(
        has_groups(&detached, &groups),
        "the detach changed the ENI's security groups",
    )
}

pub async fn group_list(trial: &Trial<'_>) -> Checked {
    let known = &trial.plan.security_groups;
    let mut groups = known.clone();
    groups.extend(SecurityGroupId::new(format!("sg-{UNKNOWN}")));
    let list = Call::DescribeSecurityGroups {
        groups,
        vpc: None,
        page: None,
    };
    let Body::SecurityGroups(page) = trial.call(list).await? else {
        return ensure(false, "the answer has no security groups");
    };
    ensure(
        page.items.len() == known.len(),
        "the list did not show just the known groups",
    )?;
    let vpc = Some(&trial.plan.vswitch.vpc);
    ensure(
        page.items.iter().all(|group| group.vpc.as_ref() == vpc),
        "a group does not name its VPC",
    )
}

pub async fn group_types(trial: &Trial<'_>) -> Checked {
    let list = Call::DescribeSecurityGroups {
        groups: trial.plan.security_groups.clone(),
        vpc: None,
        page: None,
    };
    let answer = trial.call(list).await?;
    ensure(
        matches!(answer, Body::SecurityGroups(page) if page.items.iter().all(|group| group.is_advanced.is_some())),
        "a group does not name its type",
    )
}
