//! Starts a cloud job that adds addresses to an attached ENI.

use super::{
    attached_eni, check_fits_one_call, check_paired, check_whole_claims, new_job, reserve,
    start_job, vpc_vswitch,
};
use crate::address::Family;
use crate::apply::{Context, Decided, given, invalid};
use crate::command::Plan;
use crate::id::EniNumber;
use crate::ledger::nodes;
use crate::outcome::Refusal;
use crate::row::{Eni, EniKind, Work};
use std::net::IpAddr;

pub(super) fn decide(
    context: &Context,
    node: &nodes::Entry,
    eni: EniNumber,
    addresses: &[IpAddr],
) -> Decided {
    let eni = attached_eni(context, node.row.id, eni)?;
    let vswitch = vpc_vswitch(context, eni.vswitch)?;
    if eni.kind == EniKind::Member {
        return Err(invalid(
            "eni",
            "cannot add addresses to a trunk member ENI, which belongs to a single pod; Berth retries by itself, but please report this \
             if it persists",
        ));
    }
    if Plan::is_large_assign(addresses) {
        given::check_distinct(addresses)?;
    } else {
        check_fits_one_call(addresses)?;
    }
    check_paired(vswitch, addresses)?;
    check_whole_claims(context, addresses)?;
    check_room(context, eni, addresses, node.row.addresses_per_eni)?;
    let job = new_job(context, eni, Work::Assign, addresses.to_vec());
    let changes = reserve(context, vswitch, &job)?;
    Ok(start_job(job, changes))
}

/// Checks that the addresses can be added to the ENI, which holds at most `capacity` addresses of
/// each IP family.
pub(super) fn check_room(
    context: &Context,
    eni: &Eni,
    addresses: &[IpAddr],
    capacity: u32,
) -> Result<(), Refusal> {
    check_no_late_unassign(context, eni, addresses)?;
    let on_it = context.ledger.addresses_on(eni);
    for family in Family::ALL {
        let is_of_family = |at: &&IpAddr| Family::of(**at) == family;
        let incoming = addresses.iter().filter(is_of_family).count() as u32;
        let used = on_it.iter().filter(is_of_family).count() as u32;
        if incoming > 0 && used.saturating_add(incoming) > capacity {
            let eni = eni.number;
            return Err(Refusal::EniFull {
                eni,
                used,
                capacity,
            });
        }
    }
    Ok(())
}

/// Refuses to add an address to this ENI if an earlier API call could still remove it again. That
/// is the case while the outcome of that call is unknown.
fn check_no_late_unassign(
    context: &Context,
    eni: &Eni,
    addresses: &[IpAddr],
) -> Result<(), Refusal> {
    let jobs = context.ledger.jobs_of(eni.node);
    let mut left = jobs
        .filter(|job| job.eni == eni.number && addresses.iter().any(|at| job.left.contains(at)));
    match left.next() {
        None => Ok(()),
        Some(job) => Err(Refusal::InUse {
            what: "ENI",
            name: eni.number.to_string(),
            by: format!(
                "a delayed cloud API call of cloud job {} may still remove the requested addresses from the ENI, so they cannot be added \
                 yet; Berth retries by itself",
                job.id
            ),
        }),
    }
}
