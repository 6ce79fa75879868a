//! The checks for trunk ENIs and their members. The `behaviours` module describes what each check
//! expects.

use super::addresses::{fitting, survive_detach};
use super::enis::finds;
use super::family::Family;
use super::trial::{Checked, Problem, Trial, require};
use crate::call::{Call, CreateNetworkInterface, DescribeNetworkInterfaces as Filter};
use crate::conductor::EniQuery;
use crate::eni::{Eni, EniKind, EniStatus};
use crate::error::{Cause, Error};
use crate::id::EniId;
use crate::reply::Body;

/// Skips the check if the cloud rejects a trunk ENI. That is not a failure: Alibaba Cloud offers
/// trunks only by invitation, and Berth works without them.
fn without_trunks(error: Error) -> Problem {
    match error.cause {
        Cause::Invalid | Cause::Forbidden | Cause::Other => {
            Problem::Skipped(format!("the cloud refuses a trunk ({})", error.code))
        }
        _ => error.into(),
    }
}

/// Creates a trunk ENI on the spare instance, and attaches a new member ENI to it. Returns the
/// trunk's ID and the member.
async fn trunk_with_member(trial: &Trial<'_>) -> Checked<(EniId, Eni)> {
    require(
        trial.plan.limits.can_trunk,
        "the instance type has no trunks",
    )?;
    let spec = CreateNetworkInterface {
        kind: EniKind::Trunk,
        ..trial.spec(&[])?
    };
    let Body::Created(trunk) = trial
        .send(Call::CreateNetworkInterface(spec))
        .await?
        .map_err(without_trunks)?
    else {
        return Err(Problem::Differs("the answer has no ENI".to_owned()));
    };
    trial
        .wait_for_status(&trunk.id, EniStatus::Available)
        .await?;
    trial
        .send(Call::AttachNetworkInterface(
            trial.attachment(&trunk.id, None),
        ))
        .await?
        .map_err(without_trunks)?;
    trial.wait_for_status(&trunk.id, EniStatus::InUse).await?;
    let member = trial.create(trial.spec(&[])?).await?.id;
    let member = trial.attach(&member, Some(&trunk.id)).await?;
    Ok((trunk.id, member))
}

pub async fn trunk(trial: &Trial<'_>) -> Checked {
    let (trunk, member) = trunk_with_member(trial).await?;
    let is_member = |eni: &Eni| {
        eni.attachment
            .as_ref()
            .is_some_and(|on| on.trunk.as_ref() == Some(&trunk) && on.vlan.is_some())
    };
    trial
        .wait_until_eni(
            &member.id,
            "the member's instance, trunk and VLAN",
            &is_member,
        )
        .await?;
    trial
        .expect_refusal(
            Call::DetachNetworkInterface(trial.attachment(&trunk, None)),
            Cause::WrongState,
        )
        .await?;
    trial.detach(&member.id, Some(&trunk)).await.map(drop)
}

pub async fn detach(trial: &Trial<'_>) -> Checked {
    let (trunk, member) = trunk_with_member(trial).await?;
    trial.detach(&member.id, Some(&trunk)).await?;
    survive_detach(trial, &trunk, &fitting(trial, Family::V4, 2)?).await
}

pub async fn members_listed(trial: &Trial<'_>) -> Checked {
    let (_, member) = trunk_with_member(trial).await?;
    let by_tags = EniQuery::Tagged(member.tags).filter();
    finds(
        trial,
        Filter {
            kind: Some(EniKind::Member),
            ..by_tags.clone()
        },
        &member.id,
        "the member with Type=Member",
    )
    .await?;
    finds(
        trial,
        by_tags,
        &member.id,
        "the member by its tags without Type=Member",
    )
    .await?;
    finds(
        trial,
        EniQuery::VSwitch(member.vswitch).filter(),
        &member.id,
        "the member by its vSwitch without Type=Member",
    )
    .await
}
