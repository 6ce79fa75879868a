//! Handles the result of adding addresses to an ENI. The cloud may have added all, some or none of
//! them.

use super::work::JobUpdate;
use crate::address::Family;
use crate::apply::invalid;
use crate::command::Report;
use crate::outcome::Refusal;
use crate::row::Step;
use std::net::IpAddr;

pub(super) fn assign<'a>(
    mut working: JobUpdate<'a>,
    report: &Report,
) -> Result<Option<JobUpdate<'a>>, Refusal> {
    let assigned = match report {
        Report::Assigned { addresses } => addresses.as_slice(),
        // An earlier call with an unknown outcome may still add the addresses, so keep them
        // reserved despite this refusal.
        Report::Refused { cause, .. } if working.is_in_doubt() => {
            working.record_failure(*cause);
            return Ok(Some(working));
        }
        Report::Refused { .. } => &[],
        _ => return Ok(None),
    };
    let foreign = match report {
        Report::Refused { foreign, .. } => foreign.as_slice(),
        _ => &[],
    };
    check_requested(&working, assigned)?;
    if assigned.len() < addresses_of_family(&working, family(&working)).len()
        && working.is_in_doubt()
    {
        // Only some of the addresses are on the ENI. An earlier call with an unknown outcome may
        // still add the rest, so the job keeps waiting. Meanwhile, pods can use the added
        // addresses. That does not work with dual stack, where a pod needs an address of each
        // family.
        if addresses_of_family(&working, Family::V6).is_empty() {
            working.mark_on_eni(assigned);
        }
        return Ok(Some(working));
    }
    working.clear_doubt();
    match working.job.step {
        Step::AssignIpv4 => on_ipv4_assigned(&mut working, assigned, foreign),
        _ => on_ipv6_assigned(&mut working, assigned, foreign),
    }
    Ok(Some(working))
}

fn family(working: &JobUpdate) -> Family {
    match working.job.step {
        Step::AssignIpv4 => Family::V4,
        _ => Family::V6,
    }
}

fn addresses_of_family(working: &JobUpdate, family: Family) -> Vec<IpAddr> {
    let addresses = working.job.addresses.iter().copied();
    addresses.filter(|at| Family::of(*at) == family).collect()
}

fn check_requested(working: &JobUpdate, assigned: &[IpAddr]) -> Result<(), Refusal> {
    let asked = addresses_of_family(working, family(working));
    match assigned.iter().find(|address| !asked.contains(address)) {
        Some(other) => Err(invalid(
            "addresses",
            format!(
                "the cloud job's result lists {other} as added to the ENI, but that address was not requested; the result was rejected; \
                 Berth retries by itself, but please report this if it persists"
            ),
        )),
        None => Ok(()),
    }
}

/// Handles the result of adding the IPv4 addresses. Frees those that the cloud did not add, and
/// keeps only as many IPv6 addresses as there are IPv4 addresses.
fn on_ipv4_assigned(working: &mut JobUpdate, assigned: &[IpAddr], foreign: &[IpAddr]) {
    let ipv4 = addresses_of_family(working, Family::V4);
    let missing: Vec<IpAddr> = ipv4
        .into_iter()
        .filter(|at| !assigned.contains(at))
        .collect();
    working.free(&missing, foreign);
    let ipv6 = working.partners_first(addresses_of_family(working, Family::V6), assigned);
    let surplus: Vec<IpAddr> = ipv6.iter().skip(assigned.len()).copied().collect();
    working.free(&surplus, &[]);
    if addresses_of_family(working, Family::V6).is_empty() {
        finish(working)
    } else {
        working.go_to_step(Step::AssignIpv6)
    }
}

/// Handles the result of adding the IPv6 addresses. IPv4 addresses that are left without an IPv6
/// partner are removed from the ENI again.
fn on_ipv6_assigned(working: &mut JobUpdate, assigned: &[IpAddr], foreign: &[IpAddr]) {
    let ipv6 = addresses_of_family(working, Family::V6);
    let missing: Vec<IpAddr> = ipv6
        .into_iter()
        .filter(|at| !assigned.contains(at))
        .collect();
    working.free(&missing, foreign);
    let ipv4 = working.partners_first(addresses_of_family(working, Family::V4), assigned);
    let unpaired: Vec<IpAddr> = ipv4.iter().skip(assigned.len()).copied().collect();
    if unpaired.is_empty() {
        return finish(working);
    }
    let paired: Vec<IpAddr> = ipv4
        .iter()
        .take(assigned.len())
        .chain(assigned)
        .copied()
        .collect();
    working.mark_on_eni(&paired);
    working.start_rollback();
    working.go_to_step(Step::UnassignIpv4);
}

fn finish(working: &mut JobUpdate) {
    let addresses = working.job.addresses.clone();
    working.mark_on_eni(&addresses);
    working.end();
}
