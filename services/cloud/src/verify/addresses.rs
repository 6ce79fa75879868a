//! The checks for assigning and unassigning addresses. The `behaviours` module describes what each
//! check expects.

use super::api::POLL_MS;
use super::family::{Family, assign, has_only, unassign};
use super::trial::{Checked, Problem, Trial, ensure, require};
use crate::call::{ADDRESSES_PER_CALL, Call, DescribeVSwitches, IPV4_PER_ASSIGN};
use crate::conductor::SETTLE_MS;
use crate::eni::Eni;
use crate::error::Cause;
use crate::id::EniId;
use crate::reply::Body;
use std::net::IpAddr;

/// Returns how many addresses of this IP family an attached ENI can have, not counting its primary
/// address.
pub fn room(trial: &Trial<'_>, family: Family) -> usize {
    match family {
        Family::V4 => trial.plan.limits.addresses_per_eni.saturating_sub(1) as usize,
        Family::V6 => trial.plan.limits.ipv6_per_eni as usize,
    }
}

/// Returns `count` free addresses. Skips the check if `count` is 0, or if that many addresses do
/// not fit on one ENI.
pub fn fitting(trial: &Trial<'_>, family: Family, count: usize) -> Checked<Vec<IpAddr>> {
    let addresses = trial.free(family, count)?;
    require(
        (1..=room(trial, family)).contains(&count),
        "the instance type has too few addresses per ENI",
    )?;
    Ok(addresses)
}

fn check_answer(answer: Body, asked: &[IpAddr]) -> Checked {
    let got: Vec<IpAddr> = match answer {
        Body::Assigned4(got) => got.into_iter().map(IpAddr::V4).collect(),
        Body::Assigned6(got) => got.into_iter().map(IpAddr::V6).collect(),
        _ => Vec::new(),
    };
    ensure(
        asked.iter().all(|address| got.contains(address)),
        format!("the call named {asked:?}, and the answer {got:?}"),
    )
}

pub async fn named(trial: &Trial<'_>, family: Family) -> Checked {
    let addresses = fitting(trial, family, room(trial, family).min(ADDRESSES_PER_CALL))?;
    let eni = trial.create_attached(&[]).await?.id;
    check_answer(trial.call(assign(&eni, &addresses)).await?, &addresses)?;
    trial
        .wait_until_eni(&eni, "the assigned addresses", &|eni| {
            has_only(eni, &addresses)
        })
        .await
        .map(drop)
}

pub async fn fill(trial: &Trial<'_>) -> Checked {
    let addresses = fitting(
        trial,
        Family::V4,
        room(trial, Family::V4).min(IPV4_PER_ASSIGN),
    )?;
    require(
        addresses.len() > ADDRESSES_PER_CALL,
        "the instance type has too few addresses per ENI",
    )?;
    let eni = trial.create_attached(&[]).await?.id;
    check_answer(trial.call(assign(&eni, &addresses)).await?, &addresses)
}

pub async fn token(trial: &Trial<'_>, family: Family) -> Checked {
    let address = fitting(trial, family, 1)?;
    let eni = trial.create_attached(&[]).await?.id;
    let call = assign(&eni, &address);
    trial.call(call.clone()).await?;
    check_answer(trial.send(call).await??, &address)
}

pub async fn taken(trial: &Trial<'_>, family: Family) -> Checked {
    let both = fitting(trial, family, 2)?;
    let (free, held) = both.split_at(1);
    let holder = trial.create(trial.spec(held)?).await?.id;
    let eni = trial.create_attached(&[]).await?.id;
    trial
        .expect_refusal(assign(&eni, &both), Cause::AddressTaken)
        .await?;
    trial
        .expect_refusal(
            Call::CreateNetworkInterface(trial.spec(held)?),
            Cause::AddressTaken,
        )
        .await?;
    // The rejected call also named a free address. Check that it did not assign that address, by
    // assigning it to the other ENI now. Listing the ENI would be less reliable, because lists can
    // be stale.
    match trial.send(assign(&holder, free)).await? {
        Err(error) if error.cause == Cause::AddressTaken => {
            ensure(false, "the refused call assigned its other address")
        }
        answer => check_answer(answer?, free),
    }
}

pub async fn absent(trial: &Trial<'_>, family: Family) -> Checked {
    let both = fitting(trial, family, 2)?;
    let (own, anothers) = both.split_at(1);
    let holder = trial.create(trial.spec(anothers)?).await?.id;
    let eni = trial.create_attached(own).await?.id;
    trial
        .expect_refusal(unassign(&eni, &both), Cause::AddressNotThere)
        .await?;
    // Check that the rejected call removed nothing. Unassign each address from the ENI that should
    // still have it. If the rejected call did remove an address, one of these calls fails.
    trial.call(unassign(&eni, own)).await?;
    trial.call(unassign(&holder, anothers)).await.map(drop)
}

pub async fn moves(trial: &Trial<'_>, family: Family) -> Checked {
    let address = fitting(trial, family, 1)?;
    let from = trial.create_attached(&address).await?.id;
    let to = trial.create(trial.spec(&[])?).await?.id;
    trial.call(unassign(&from, &address)).await?;
    trial
        .wait_until_eni(&from, "the ENI without the address", &|eni| {
            has_only(eni, &[])
        })
        .await?;
    check_answer(trial.send(assign(&to, &address)).await??, &address)
}

pub async fn reserved(trial: &Trial<'_>, family: Family) -> Checked {
    let (first, last) = trial.bounds(family)?;
    let last_usable = last - family.reserved();
    let eni = trial.create(trial.spec(&[])?).await?.id;
    for number in [first, first + 1].into_iter().chain(last_usable..=last) {
        let address = family.address(number);
        if trial.plan.is_used(address) {
            continue;
        }
        let is_usable = (first + 1..=last_usable).contains(&number);
        match trial
            .send(assign(&eni, &[address]))
            .await?
            .map_err(Problem::from)
        {
            Ok(_) => ensure(is_usable, format!("{address} was assigned"))?,
            // The cloud may reject a reserved address with any error code. Berth never requests
            // such an address, so it does not depend on the code.
            Err(Problem::Differs(why)) => {
                ensure(!is_usable, format!("{address} was refused: {why}"))?
            }
            Err(failed) => return Err(failed),
        }
    }
    Ok(())
}

pub async fn limit(trial: &Trial<'_>, family: Family) -> Checked {
    let addresses = fitting(trial, family, room(trial, family))?;
    let one_more = trial.free(family, 1)?;
    let eni = trial.create_attached(&[]).await?.id;
    for batch in addresses.chunks(ADDRESSES_PER_CALL) {
        check_answer(trial.call(assign(&eni, batch)).await?, batch)?;
    }
    trial
        .expect_refusal(assign(&eni, &one_more), Cause::EniAddressLimit)
        .await
}

pub async fn detached(trial: &Trial<'_>, family: Family) -> Checked {
    // Request one IPv4 address less, because the primary address counts towards the limit of ten.
    let count = ADDRESSES_PER_CALL - usize::from(family == Family::V4);
    let addresses = trial.free(family, count)?;
    let eni = trial.create(trial.spec(&[])?).await?.id;
    check_answer(trial.call(assign(&eni, &addresses)).await?, &addresses)?;
    let is_full = |eni: &Eni| has_only(eni, &addresses);
    trial
        .wait_until_eni(&eni, "the assigned addresses", &is_full)
        .await?;
    trial.call(unassign(&eni, &addresses[1..])).await?;
    let has_one = |eni: &Eni| has_only(eni, &addresses[..1]);
    trial
        .wait_until_eni(&eni, "just the address that stays", &has_one)
        .await?;
    Ok(())
}

pub async fn full_detach(trial: &Trial<'_>, family: Family) -> Checked {
    let addresses = fitting(trial, family, room(trial, family))?;
    let eni = trial.create_attached(&[]).await?.id;
    survive_detach(trial, &eni, &addresses).await
}

/// Checks that an ENI's addresses survive a detach. It assigns the addresses (at least one) to an
/// attached ENI, detaches the ENI, and then unassigns the first address.
pub async fn survive_detach(trial: &Trial<'_>, eni: &EniId, addresses: &[IpAddr]) -> Checked {
    for batch in addresses.chunks(ADDRESSES_PER_CALL) {
        trial.call(assign(eni, batch)).await?;
    }
    trial.detach(eni, None).await?;
    trial.call(unassign(eni, &addresses[..1])).await?;
    let has_the_rest = |eni: &Eni| has_only(eni, &addresses[1..]);
    trial
        .wait_until_eni(eni, "the other addresses", &has_the_rest)
        .await
        .map(drop)
}

pub async fn reservations(trial: &Trial<'_>) -> Checked {
    let vswitch = &trial.plan.vswitch;
    for is_ipv6 in std::iter::once(false).chain(vswitch.ipv6_cidr.as_ref().map(|_| true)) {
        let list = Call::ListVSwitchCidrReservations {
            vswitch: vswitch.id.clone(),
            is_ipv6,
            page: None,
        };
        let answer = trial.send(list).await?;
        require(
            !answer
                .as_ref()
                .is_err_and(|error| error.cause == Cause::Forbidden),
            "it needs vpc:ListVSwitchCidrReservations, which deploy/ram-policy.json allows",
        )?;
        answer?;
    }
    Ok(())
}

pub async fn free_count(trial: &Trial<'_>) -> Checked {
    let before = available(trial).await?;
    trial
        .create(trial.spec(&trial.free(Family::V4, ADDRESSES_PER_CALL - 1)?)?)
        .await?;
    let deadline_ms = trial.api.timer.now_ms() + SETTLE_MS;
    while available(trial).await? >= before {
        ensure(
            trial.api.timer.now_ms() < deadline_ms,
            format!("the count did not fall below {before}"),
        )?;
        trial.api.timer.sleep(POLL_MS).await;
    }
    Ok(())
}

async fn available(trial: &Trial<'_>) -> Checked<u64> {
    let filter = DescribeVSwitches {
        vswitch: Some(trial.plan.vswitch.id.clone()),
        ..Default::default()
    };
    match trial.call(Call::DescribeVSwitches(filter)).await? {
        Body::VSwitches(page) if page.items.len() == 1 => Ok(page.items[0].available),
        _ => Err(Problem::Differs(
            "the vSwitch was not found by its id".to_owned(),
        )),
    }
}
