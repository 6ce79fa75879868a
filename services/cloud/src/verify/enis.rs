//! The checks for creating, attaching, changing and deleting ENIs. The `behaviours` module
//! describes what each check expects.

use super::family::{Family, assign, has_only};
use super::trial::{Checked, Trial, UNKNOWN, ensure, require, unknown_eni};
use crate::call::{
    ADDRESSES_PER_CALL, Call, CreateNetworkInterface, DescribeNetworkInterfaces as Filter,
};
use crate::conductor::{EniQuery, PATIENCE_MS, SETTLE_MS};
use crate::eni::{Eni, EniStatus, Tags};
use crate::error::Cause;
use crate::id::{EniId, InstanceId, SecurityGroupId};
use crate::provider::Order;
use crate::reply::Body;
use berth_domain::id::MacAddress;
use std::collections::BTreeSet;

const SECOND_TAG: &str = "berth-verify-step";

pub fn has_groups(eni: &Eni, groups: &[SecurityGroupId]) -> bool {
    BTreeSet::from_iter(&eni.security_groups) == BTreeSet::from_iter(groups)
}

pub async fn finds(trial: &Trial<'_>, filter: Filter, id: &EniId, what: &str) -> Checked {
    trial
        .wait_until_list(filter, SETTLE_MS, what, &|enis| {
            enis.iter().any(|eni| eni.id == *id)
        })
        .await
        .map(drop)
}

pub async fn unknown_ids(trial: &Trial<'_>) -> Checked {
    let primary = &trial.plan.primary.id;
    let filter = Filter {
        enis: vec![unknown_eni(), primary.clone()],
        ..Filter::default()
    };
    finds(trial, filter, primary, "a known ENI beside an unknown one").await?;
    let mut instances = vec![trial.plan.instance.id.clone()];
    instances.extend(InstanceId::new(format!("i-{UNKNOWN}")));
    let answer = trial.call(Call::DescribeInstances { instances }).await?;
    ensure(
        matches!(answer, Body::Instances(found) if found.len() == 1),
        "the list did not show just the known instance",
    )?;
    trial
        .expect_refusal(
            Call::DeleteNetworkInterface { eni: unknown_eni() },
            Cause::NoSuchEni,
        )
        .await?;
    let mut spec = trial.spec(&[])?;
    spec.security_groups = Vec::from_iter(SecurityGroupId::new(format!("sg-{UNKNOWN}")));
    trial
        .expect_refusal(
            Call::CreateNetworkInterface(spec),
            Cause::NoSuchSecurityGroup,
        )
        .await
}

pub async fn instance(trial: &Trial<'_>) -> Checked {
    let instance = &trial.plan.instance;
    let primary = &trial.plan.primary;
    ensure(
        instance.vpc.is_some() && has_groups(primary, &instance.security_groups),
        "the instance lacks its primary ENI's VPC or groups",
    )?;
    let filter = Filter {
        primary: Some(primary.primary),
        ..Filter::default()
    };
    finds(trial, filter, &primary.id, "the primary ENI by its address").await
}

pub async fn create(trial: &Trial<'_>) -> Checked {
    let mut addresses = trial.free(Family::V4, ADDRESSES_PER_CALL - 1)?;
    addresses.extend(
        trial
            .free(Family::V6, ADDRESSES_PER_CALL)
            .unwrap_or_default(),
    );
    let spec = trial.spec(&addresses)?;
    let eni = trial.create(spec.clone()).await?;
    ensure(
        MacAddress::new(&eni.mac).is_ok(),
        format!("its MAC is {:?}", eni.mac),
    )?;
    ensure(
        has_groups(&eni, &spec.security_groups),
        "it has other security groups",
    )?;
    trial
        .wait_until_eni(&eni.id, "the named addresses", &|eni| {
            eni.primary == spec.primary && has_only(eni, &addresses)
        })
        .await
        .map(drop)
}

pub async fn token(trial: &Trial<'_>) -> Checked {
    let spec = trial.spec(&[])?;
    let first = trial.create(spec.clone()).await?;
    let again = trial.send(Call::CreateNetworkInterface(spec)).await??;
    ensure(
        matches!(again, Body::Created(eni) if eni.id == first.id),
        "the repeated call returned another ENI",
    )
}

pub async fn token_mismatch(trial: &Trial<'_>) -> Checked {
    let spec = trial.spec(&[])?;
    let other = CreateNetworkInterface {
        token: spec.token.clone(),
        ..trial.spec(&[])?
    };
    trial.create(spec).await?;
    trial
        .expect_refusal(Call::CreateNetworkInterface(other), Cause::TokenReused)
        .await
}

pub async fn search(trial: &Trial<'_>) -> Checked {
    let mut spec = trial.spec(&[])?;
    let mut other = trial.spec(&[])?;
    spec.tags.insert(SECOND_TAG.to_owned(), "1".to_owned());
    other.tags.insert(SECOND_TAG.to_owned(), "1.2".to_owned());
    trial.create(other).await?;
    let id = trial.create(spec.clone()).await?.id;
    let is_alone = |enis: &[Eni]| matches!(enis, [eni] if eni.id == id && spec.tags.iter().all(|(key, value)| eni.tags.get(key) == Some(value)));
    trial
        .wait_until_list(
            EniQuery::Tagged(spec.tags.clone()).filter(),
            SETTLE_MS,
            "just the ENI with both tags",
            &is_alone,
        )
        .await?;
    finds(
        trial,
        EniQuery::VSwitch(spec.vswitch).filter(),
        &id,
        "the ENI by its vSwitch",
    )
    .await
}

pub async fn retag(trial: &Trial<'_>) -> Checked {
    let spec = trial.spec(&[])?;
    let id = trial.create(spec.clone()).await?.id;
    for value in ["1", "2"] {
        let mut tags = Tags::from([(SECOND_TAG.to_owned(), value.to_owned())]);
        trial
            .call(Call::TagResources {
                eni: id.clone(),
                tags: tags.clone(),
            })
            .await?;
        tags.extend(spec.tags.clone());
        finds(
            trial,
            EniQuery::Tagged(tags).filter(),
            &id,
            "the ENI by its old and its new tag",
        )
        .await?;
    }
    trial
        .call(Call::UntagResources {
            eni: id.clone(),
            keys: vec![SECOND_TAG.to_owned()],
        })
        .await?;
    let is_back = |eni: &Eni| {
        !eni.tags.contains_key(SECOND_TAG) && spec.tags.keys().all(|key| eni.tags.contains_key(key))
    };
    trial
        .wait_until_eni(&id, "the ENI with only its old tag", &is_back)
        .await
        .map(drop)
}

pub async fn regroup(trial: &Trial<'_>) -> Checked {
    let groups = &trial.plan.security_groups;
    require(
        groups.len() > 1,
        "it needs two security groups; name them with --security-group",
    )?;
    let id = trial.create_attached(&[]).await?.id;
    for wanted in [&groups[..1], &groups[1..]] {
        trial
            .call(Call::ModifyNetworkInterfaceAttribute {
                eni: id.clone(),
                security_groups: wanted.to_vec(),
                delete_on_release: None,
            })
            .await?;
        trial
            .wait_until_eni(&id, "just the new groups", &|eni| has_groups(eni, wanted))
            .await?;
    }
    Ok(())
}

pub async fn delete_on_release(trial: &Trial<'_>) -> Checked {
    let spec = CreateNetworkInterface {
        delete_on_release: false,
        ..trial.spec(&[])?
    };
    let id = trial.create(spec).await?.id;
    let kept = trial.attach(&id, None).await?.delete_on_release;
    ensure(
        kept == Some(false),
        "the attached ENI does not have DeleteOnRelease=false",
    )?;
    trial
        .call(Call::ModifyNetworkInterfaceAttribute {
            eni: id.clone(),
            security_groups: Vec::new(),
            delete_on_release: Some(true),
        })
        .await?;
    let is_changed = |eni: &Eni| {
        eni.delete_on_release == Some(true) && has_groups(eni, &trial.plan.security_groups)
    };
    trial
        .wait_until_eni(&id, "the new setting with the old groups", &is_changed)
        .await
        .map(drop)
}

pub async fn attach(trial: &Trial<'_>) -> Checked {
    let eni = trial.create_attached(&[]).await?;
    let instance = &trial.plan.instance.id;
    ensure(
        eni.attachment.is_some_and(|on| on.instance == *instance),
        "the ENI does not name its instance",
    )?;
    let filter = Filter {
        instance: Some(instance.clone()),
        ..Filter::default()
    };
    finds(trial, filter, &eni.id, "the ENI by its instance").await
}

pub async fn attach_all(trial: &Trial<'_>) -> Checked {
    let slots = trial.plan.limits.enis;
    // Skip this check if the vSwitch has too few free addresses for all the ENIs.
    trial.free(Family::V4, slots as usize)?;
    let mut enis = Vec::new();
    for _ in 1..slots {
        enis.push(trial.create(trial.spec(&[])?).await?.id);
    }
    for eni in &enis {
        // Send the call without retries. If the cloud can attach only one ENI at a time, retries
        // would hide that.
        let attach = Order::always(Call::AttachNetworkInterface(trial.attachment(eni, None)));
        if let Err(error) = trial.api.cloud.call(attach).await {
            ensure(error.cause != Cause::Conflict, error.to_string())?;
            require(
                error.cause != Cause::Throttled,
                "the cloud throttled an attach",
            )?;
            return Err(error.into());
        }
    }
    for eni in &enis {
        trial.wait_for_status(eni, EniStatus::InUse).await?;
    }
    Ok(())
}

pub async fn resource_group(trial: &Trial<'_>) -> Checked {
    let spec = trial.spec(&[])?;
    require(
        spec.resource_group.is_some(),
        "ALIBABA_CLOUD_RESOURCE_GROUP_ID is not set",
    )?;
    let filter = Filter {
        resource_group: spec.resource_group.clone(),
        tags: spec.tags.clone(),
        ..Filter::default()
    };
    let id = trial.create(spec).await?.id;
    finds(trial, filter, &id, "the ENI by its resource group and tags").await
}

pub async fn reattach(trial: &Trial<'_>) -> Checked {
    let spare_address = |family| {
        trial
            .free(family, super::addresses::room(trial, family).min(1))
            .unwrap_or_default()
    };
    let addresses = [spare_address(Family::V4), spare_address(Family::V6)].concat();
    let before = trial.create_attached(&addresses).await?;
    trial.detach(&before.id, None).await?;
    let after = trial.attach(&before.id, None).await?;
    ensure(after.mac == before.mac, "its MAC changed")?;
    ensure(
        after.primary == before.primary && has_only(&after, &addresses),
        "its addresses changed",
    )
}

pub async fn wrong_state(trial: &Trial<'_>) -> Checked {
    let eni = trial.create_attached(&[]).await?.id;
    let attachment = trial.attachment(&eni, None);
    trial
        .expect_refusal(
            Call::AttachNetworkInterface(attachment.clone()),
            Cause::WrongState,
        )
        .await?;
    trial
        .expect_refusal(
            Call::DeleteNetworkInterface { eni: eni.clone() },
            Cause::WrongState,
        )
        .await?;
    trial.detach(&eni, None).await?;
    trial
        .expect_refusal(Call::DetachNetworkInterface(attachment), Cause::WrongState)
        .await
}

pub async fn repeated_detach(trial: &Trial<'_>) -> Checked {
    let eni = trial.create_attached(&[]).await?.id;
    let detach = Call::DetachNetworkInterface(trial.attachment(&eni, None));
    trial.call(detach.clone()).await?;
    // Send the second detach without retries. Retries would go on until the first detach has
    // finished, and this check needs a detach that is still in progress.
    if let Err(error) = trial.api.cloud.call(Order::always(detach)).await {
        let now = trial.api.find(&eni).await?;
        require(
            now.is_some_and(|eni| eni.status == EniStatus::Detaching)
                && error.cause != Cause::Throttled,
            "the second call did not meet a detach in progress; run this again",
        )?;
        ensure(error.cause != Cause::Conflict, error.to_string())?;
        return Err(error.into());
    }
    trial
        .wait_for_status(&eni, EniStatus::Available)
        .await
        .map(drop)
}

pub async fn limit(trial: &Trial<'_>) -> Checked {
    let slots = trial.plan.limits.enis;
    // Skip this check if the vSwitch has too few free addresses for all the ENIs.
    trial.free(Family::V4, slots as usize)?;
    for _ in 1..slots {
        trial.create_attached(&[]).await?;
    }
    let one_more = trial.create(trial.spec(&[])?).await?.id;
    trial
        .expect_refusal(
            Call::AttachNetworkInterface(trial.attachment(&one_more, None)),
            Cause::InstanceEniLimit,
        )
        .await
}

pub async fn delete(trial: &Trial<'_>) -> Checked {
    let other_eni = trial.create(trial.spec(&[])?).await?.id;
    let eni = trial.create(trial.spec(&[])?).await?;
    trial
        .call(Call::DeleteNetworkInterface {
            eni: eni.id.clone(),
        })
        .await?;
    trial
        .wait_until_list(
            EniQuery::Eni(eni.id.clone()).filter(),
            PATIENCE_MS,
            "that the ENI is gone",
            &|enis| enis.is_empty(),
        )
        .await?;
    trial.enis.borrow_mut().remove(&eni.id);
    trial
        .send(assign(&other_eni, &[eni.primary.into()]))
        .await??;
    Ok(())
}
