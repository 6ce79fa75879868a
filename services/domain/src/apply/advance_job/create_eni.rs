//! Handles the results of creating and attaching an ENI. If attaching fails, the job deletes the
//! ENI again.

use super::work::JobUpdate;
use crate::apply::invalid;
use crate::command::Report;
use crate::id::{EniId, MacAddress};
use crate::outcome::Refusal;
use crate::planted::{self, Planted};
use crate::row::{EniState, NO_NODE, Step};
use std::net::IpAddr;

pub(super) fn create<'a>(
    mut working: JobUpdate<'a>,
    report: &Report,
) -> Result<Option<JobUpdate<'a>>, Refusal> {
    match report {
        Report::Created {
            eni,
            mac,
            addresses,
        } => on_created(working, eni, mac, addresses).map(Some),
        // An earlier call with an unknown outcome may still create the ENI, so keep its addresses
        // reserved despite this refusal.
        Report::Refused { cause, .. } if working.is_in_doubt() => {
            working.record_failure(*cause);
            Ok(Some(working))
        }
        Report::Refused { foreign, .. } => {
            let addresses = working.job.addresses.clone();
            working.free(&addresses, foreign);
            working.end();
            working.end_eni();
            Ok(Some(working))
        }
        _ => Ok(None),
    }
}

fn on_created<'a>(
    mut working: JobUpdate<'a>,
    eni: &EniId,
    mac: &MacAddress,
    assigned: &[IpAddr],
) -> Result<JobUpdate<'a>, Refusal> {
    let is_unrequested = |address: &&IpAddr| !working.job.addresses.contains(address);
    if let Some(other) = assigned.iter().find(is_unrequested) {
        return Err(invalid(
            "addresses",
            format!(
                "the new ENI has the address {other}, which the cloud job that created it did not request; the job's result was rejected; \
                 Berth retries by itself, but please report this if it persists"
            ),
        ));
    }
    if !assigned.contains(&working.eni.primary) {
        let reason = format!(
            "the new ENI does not have its primary address {}",
            working.eni.primary
        );
        return Err(invalid("addresses", reason));
    }
    working.eni.id = Some(eni.clone());
    working.eni.mac = Some(mac.clone());
    // Retries use the same idempotency token, so a delayed call cannot create a second ENI.
    working.clear_doubt();
    let missing: Vec<IpAddr> = working
        .job
        .addresses
        .iter()
        .filter(|at| !assigned.contains(at))
        .copied()
        .collect();
    working.free(&missing, &[]);
    if working.is_leaving() {
        working.go_to_step(Step::Delete);
    } else if working.eni.node == NO_NODE {
        working.eni.state = EniState::Kept;
        let addresses = working.job.addresses.clone();
        working.mark_on_eni(&addresses);
        working.end();
    } else {
        working.eni.state = EniState::Available;
        working.go_to_step(Step::Attach);
    }
    Ok(working)
}

pub(super) fn attach<'a>(mut working: JobUpdate<'a>, report: &Report) -> Option<JobUpdate<'a>> {
    match (working.job.step, report) {
        (Step::Attach, Report::Accepted) if !planted::has(Planted::GrantedBeforeAttached) => {
            working.go_to_step(Step::AwaitAttached);
        }
        // Normally the arm above handles `Accepted`. It gets here only in tests that inject the bug
        // `GrantedBeforeAttached`.
        (Step::Attach, Report::Accepted)
        | (_, Report::Attached | Report::AttachedToTrunk { .. }) => {
            working.eni.state = EniState::InUse;
            working.eni.vlan = report.vlan();
            let addresses = working.job.addresses.clone();
            working.mark_on_eni(&addresses);
            working.end();
        }
        (step, Report::Refused { cause, .. }) => {
            working.eni.state = EniState::Leaving;
            working.start_rollback();
            // If the attach call was rejected, delete the ENI directly. If it was accepted but
            // never completed, the ENI may be half attached, so detach it first.
            let back = match step {
                Step::Attach => Step::Delete,
                _ => Step::Detach,
            };
            working.go_to_step(back);
            working.record_failure(*cause);
        }
        _ => return None,
    }
    Some(working)
}
