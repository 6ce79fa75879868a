//! Applies the result of a cloud job's step. The job then moves to its next step, starts to roll
//! back, or ends.
//!
//! An address becomes available to pods only after the cloud has confirmed that it is on the ENI.
//! It becomes free only after the cloud has confirmed that it is off the ENI. Even then, it stays
//! in the job while a delayed API call could still affect it.

mod assign;
mod create_eni;
mod delete_eni;
mod move_eni;
mod unassign;
mod work;

use super::{Context, Decided, invalid};
use crate::command::{AdvanceJob, Report};
use crate::outcome::Refusal;
use crate::row::{Cause, Job, Step, Work};
use work::JobUpdate;

pub(super) fn decide(context: &Context, command: &AdvanceJob) -> Decided {
    let missing = || Refusal::NotFound {
        what: "job",
        name: command.job.to_string(),
    };
    let job = context.ledger.job(command.job).ok_or_else(missing)?;
    if (job.step, job.attempt) != (command.step, command.attempt) {
        return Err(Refusal::JobMovedOn {
            job: job.id,
            step: job.step.name(),
            attempt: job.attempt,
        });
    }
    let eni = context.ledger.eni(job.eni).ok_or_else(missing)?;
    let mut working = JobUpdate::new(context, job, eni);
    if let Report::Refused {
        owner: Some(owner), ..
    } = &command.report
    {
        working.mark_claim_lost(owner);
    }
    let next = match (job.step, &command.report) {
        (_, Report::Unknown) => on_unknown_outcome(working),
        // A `Deleted` report means that the ENI no longer exists in the cloud, so its addresses are
        // gone too. The report is invalid while the ENI is still being created.
        (Step::Create, Report::Deleted) => None,
        (_, Report::Deleted) => Some(delete_eni::on_eni_deleted(working)),
        (_, report) if job.work == Work::MoveEni && !working.is_leaving() => {
            move_eni::advance(working, report)
        }
        (Step::Create, report) => create_eni::create(working, report)?,
        (Step::Attach | Step::AwaitAttached, report) => create_eni::attach(working, report),
        (Step::AssignIpv4 | Step::AssignIpv6, report) => assign::assign(working, report)?,
        (Step::UnassignIpv4 | Step::UnassignIpv6 | Step::AwaitUnassigned, report) => {
            unassign::unassign(working, report)
        }
        (Step::Detach | Step::AwaitDetached, report) => delete_eni::detach(working, report),
        (Step::Delete | Step::AwaitDeleted, report) => delete_eni::delete(working, report),
    };
    let reason = || {
        format!(
            "{} is not a valid result of the cloud job's step {}",
            command.report.name(),
            job.step.name()
        )
    };
    let working = next.ok_or_else(|| invalid("report", reason()))?;
    Ok(working.decision())
}

/// Handles a cloud API call whose outcome is unknown, for example after a timeout. Such a call may
/// still take effect until its request signature expires. If that could do harm, the job records
/// how long it must wait before it can trust a result.
///
/// Returns `None` for steps that only poll, because this report is invalid for them.
fn on_unknown_outcome(mut working: JobUpdate) -> Option<JobUpdate> {
    if working.job.step.only_polls() {
        return None;
    }
    if is_late_call_harmful(&working.job) {
        working.mark_in_doubt();
    }
    working.record_failure(Cause::Unknown);
    Some(working)
}

/// Returns true if the current step's API call could do harm by taking effect late.
///
/// Attaching an ENI twice is harmless. A late detach or delete is also harmless while the ENI is
/// being deleted, because its ID is never reused. But an ENI that is being moved may later return
/// to its old instance. A late detach would then remove it from there.
fn is_late_call_harmful(job: &Job) -> bool {
    match job.step {
        Step::Detach => job.work == Work::MoveEni,
        Step::Create
        | Step::AssignIpv4
        | Step::AssignIpv6
        | Step::UnassignIpv4
        | Step::UnassignIpv6 => true,
        Step::Attach
        | Step::AwaitAttached
        | Step::AwaitUnassigned
        | Step::AwaitDetached
        | Step::Delete
        | Step::AwaitDeleted => false,
    }
}

#[cfg(test)]
mod tests;
